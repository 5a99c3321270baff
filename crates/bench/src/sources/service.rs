//! A web service on loopback that plays an organisation: an issuer of tokens, and a source of accounts of the kind HTTP.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _, RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

/// The claim `aud` of the tokens.
pub(super) const AUDIENCE: &str = "chat";
/// People in one answer of the list, which may have 1 MiB.
const PAGE: usize = 1_000;
/// Number of departments and of projects. Everybody is in one of each.
const GROUPS: [usize; 2] = [50, 199];

/// The running service. Its threads end with the process.
pub(super) struct Service {
    pub(super) url: String,
    /// Number of checks that the service answers. Each comparison begins with one.
    pub(super) probes: AtomicUsize,
    /// Number of people at the start: `person0` and so on.
    people: usize,
    /// People who have joined since. Any name that begins with `new` joins with its first login.
    newcomers: Mutex<Vec<String>>,
    rsa: RsaKeyPair,
    ecdsa: EcdsaKeyPair,
}

impl Service {
    pub(super) fn start(people: usize) -> anyhow::Result<Arc<Self>> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let service = Arc::new(Self {
            url: format!("http://{}", listener.local_addr()?),
            probes: AtomicUsize::new(0),
            people,
            newcomers: Mutex::default(),
            rsa: RsaKeyPair::generate(KeySize::Rsa2048)?,
            ecdsa: EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING)?,
        });
        let shared = Arc::clone(&service);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let service = Arc::clone(&shared);
                // The server reports a connection that fails.
                std::thread::spawn(move || service.serve(&stream));
            }
        });
        Ok(service)
    }

    /// A token with the claims of a profile. `algorithm` is RS256 or ES256.
    pub(super) fn token(&self, algorithm: &str, name: &str) -> anyhow::Result<String> {
        let header = json!({"typ": "JWT", "alg": algorithm, "kid": algorithm});
        let claims = json!({
            "iss": self.url, "aud": AUDIENCE, "sub": name, "exp": u32::MAX, "scope": "openid profile email",
            "name": format!("Kim {name}"), "email": format!("{name}@corp.example"),
        });
        let signed = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
        let (random, mut signature) = (SystemRandom::new(), vec![0; self.rsa.public_modulus_len()]);
        match algorithm {
            "RS256" => self
                .rsa
                .sign(&RSA_PKCS1_SHA256, &random, signed.as_bytes(), &mut signature)?,
            _ => signature = self.ecdsa.sign(&random, signed.as_bytes())?.as_ref().to_vec(),
        }
        Ok(format!("{signed}.{}", BASE64.encode(signature)))
    }

    /// Answers the requests of one connection. A request without a body asks for the keys.
    fn serve(&self, mut stream: &TcpStream) -> anyhow::Result<()> {
        stream.set_nodelay(true)?;
        let (mut reader, mut line, mut body) = (BufReader::new(stream), String::new(), Vec::new());
        while reader.read_line(&mut line)? > 0 {
            if let Some(length) = line.strip_prefix("content-length: ") {
                body.resize(length.trim_end().parse()?, 0);
            } else if line == "\r\n" {
                reader.read_exact(&mut body)?;
                let answer = match body.is_empty() {
                    true => self.keys().to_string(),
                    false => self.answer(&serde_json::from_slice(&body)?).to_string(),
                };
                let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{answer}", answer.len());
                stream.write_all(response.as_bytes())?;
                body.clear();
            }
            line.clear();
        }
        Ok(())
    }

    /// RFC 7517 §5.
    fn keys(&self) -> Value {
        // RFC 8017 §A.1.1: in DER, nine bytes come before a modulus of 2048 bits.
        let modulus = &self.rsa.public_key().as_ref()[9..][..256];
        // SEC 1 §2.3.3: one byte comes before the coordinates.
        let (x, y) = self.ecdsa.public_key().as_ref()[1..].split_at(32);
        json!({"keys": [
            {"kid": "RS256", "kty": "RSA", "n": BASE64.encode(modulus), "e": "AQAB"},
            {"kid": "ES256", "kty": "EC", "crv": "P-256", "x": BASE64.encode(x), "y": BASE64.encode(y)},
        ]})
    }

    /// Accepts every password of its people.
    fn answer(&self, question: &Value) -> Value {
        let newcomers = || self.newcomers.lock().expect("no thread panics with the lock");
        let Some(name) = question["name"].as_str() else {
            let first = question["after"]
                .as_u64()
                .and_then(|after| after.try_into().ok())
                .unwrap_or(0);
            let end = self.people.min(first + PAGE);
            let mut names: Vec<_> = (first..end).map(|number| format!("person{number}")).collect();
            let next = Some(end).filter(|end| *end < self.people);
            if next.is_none() {
                names.extend_from_slice(&newcomers());
            }
            return json!({"users": names.iter().map(|name| person(name)).collect::<Value>(), "next": next});
        };
        if name == "hearth-probe" {
            self.probes.fetch_add(1, Ordering::Relaxed);
        } else if name.starts_with("new") && question["action"] == "login" {
            newcomers().push(name.to_owned());
        }
        match name.starts_with("person") || name.starts_with("new") {
            true => person(name),
            false => json!({"result": "unknown"}),
        }
    }
}

fn person(name: &str) -> Value {
    let number: usize = name
        .trim_start_matches(|c: char| !c.is_ascii_digit())
        .parse()
        .unwrap_or(0);
    json!({
        "result": "accepted", "name": name, "full_name": format!("Kim {name}"), "email": format!("{name}@corp.example"),
        "groups": [format!("Department {}", number % GROUPS[0]), format!("Project {}", number % GROUPS[1])],
    })
}
