//! A test CA built on the OpenSSL CLI, which shares no code with the server.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;

/// A root CA and an intermediate CA, which signs the leaf certificates.
pub(crate) struct TestCa {
    dir: TempDir,
}

/// An issued certificate in PEM format.
#[derive(Debug, Clone)]
pub(crate) struct Issued {
    /// The leaf certificate.
    pub(crate) certificate: String,
    /// The leaf certificate followed by the intermediate.
    pub(crate) chain: String,
    /// The private key, or empty if the certificate was issued for a CSR.
    pub(crate) key: String,
}

const VALIDITY_DAYS: i64 = 90;
/// OpenSSL configuration for generating CRLs.
const CRL_CONFIG: &str = "[ca]
default_ca=list
[list]
database=index.txt
crlnumber=number.txt
default_md=sha256
default_crl_days=30
crl_extensions=extensions
[extensions]
authorityKeyIdentifier=keyid
";

impl TestCa {
    pub(crate) fn new() -> Result<Self> {
        let ca = Self {
            dir: tempfile::tempdir()?,
        };
        ca.write(
            "ca.ext",
            "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign\n",
        )?;
        ca.generate_key("root")?;
        ca.openssl("req -new -key root.key -subj /O=Test/CN=Test-Root -out root.csr")?;
        ca.openssl("x509 -req -in root.csr -signkey root.key -days 3650 -extfile ca.ext -out root.crt")?;
        ca.generate_key("middle")?;
        ca.openssl("req -new -key middle.key -subj /O=Test/CN=Test-Middle -out middle.csr")?;
        ca.openssl("x509 -req -in middle.csr -CA root.crt -CAkey root.key -days 3650 -extfile ca.ext -out middle.crt")?;
        Ok(ca)
    }

    /// Returns the path to the root certificate.
    pub(crate) fn root(&self) -> PathBuf {
        self.dir.path().join("root.crt")
    }

    /// Issues a certificate for `domains` with a new key.
    pub(crate) fn issue(&self, domains: &[&str]) -> Result<Issued> {
        self.issue_for(domains, VALIDITY_DAYS)
    }

    /// Issues a certificate that is valid for `days`. A negative value yields an expired certificate.
    pub(crate) fn issue_for(&self, domains: &[&str], days: i64) -> Result<Issued> {
        self.generate_key("leaf")?;
        self.openssl("req -new -key leaf.key -subj /CN=leaf -out leaf.csr")?;
        self.sign_leaf(domains, days, &self.read("leaf.key")?)
    }

    /// Issues a certificate for a PEM-encoded CSR.
    pub(crate) fn sign(&self, request: &str) -> Result<Issued> {
        let names = self.requested_names(request)?;
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        self.sign_leaf(&names, VALIDITY_DAYS, "")
    }

    /// Saves a CSR as `leaf.csr` and returns its DNS names.
    pub(crate) fn requested_names(&self, request: &str) -> Result<Vec<String>> {
        self.write("leaf.csr", request)?;
        let text = self.openssl("req -in leaf.csr -noout -text -verify")?;
        let names = text.lines().find(|line| line.contains("DNS:"));
        let names = names.with_context(|| format!("CSR has no DNS names: {text}"))?;
        Ok(names
            .split(',')
            .map(|name| name.trim().trim_start_matches("DNS:").to_owned())
            .collect())
    }

    fn sign_leaf(&self, domains: &[&str], days: i64, key: &str) -> Result<Issued> {
        let names: Vec<String> = domains.iter().map(|domain| format!("DNS:{domain}")).collect();
        let usage = "extendedKeyUsage=serverAuth,clientAuth";
        self.write("leaf.ext", &format!("subjectAltName={}\n{usage}\n", names.join(",")))?;
        self.openssl(&format!(
            "x509 -req -in leaf.csr -CA middle.crt -CAkey middle.key -days {days} -extfile leaf.ext -out leaf.crt"
        ))?;
        let certificate = self.read("leaf.crt")?;
        Ok(Issued {
            chain: format!("{certificate}{}", self.read("middle.crt")?),
            certificate,
            key: key.to_owned(),
        })
    }

    /// Generates a root CRL that lists `serial` as revoked on 2026-03-01, and returns its path.
    pub(crate) fn revoke(&self, serial: &str) -> Result<PathBuf> {
        let revoked = format!("R\t400101000000Z\t260301000000Z\t{serial}\tunknown\t/CN=leaf\n");
        self.write("index.txt", &revoked)?;
        self.write("number.txt", "01\n")?;
        self.write("list.cnf", CRL_CONFIG)?;
        self.openssl("ca -config list.cnf -gencrl -keyfile root.key -cert root.crt -out root.crl")?;
        Ok(self.dir.path().join("root.crl"))
    }

    fn generate_key(&self, stem: &str) -> Result<()> {
        self.openssl(&format!(
            "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out {stem}.key"
        ))?;
        Ok(())
    }

    /// Returns a certificate's SHA-256 fingerprint, formatted as in the admin console.
    pub(crate) fn fingerprint(&self, certificate: &str) -> Result<String> {
        self.write("asked.crt", certificate)?;
        let output = self.openssl("x509 -in asked.crt -noout -fingerprint -sha256")?;
        Ok(output
            .trim()
            .split_once('=')
            .context("no fingerprint in the openssl output")?
            .1
            .to_owned())
    }

    /// Connects with direct TLS and returns the fingerprint of the certificate served for `host`.
    pub(crate) fn served_fingerprint(&self, address: SocketAddr, host: &str) -> Result<String> {
        let presented = self.openssl(&format!("s_client -connect {address} -servername {host} -showcerts"))?;
        self.fingerprint(&presented)
    }

    fn read(&self, name: &str) -> Result<String> {
        Ok(fs::read_to_string(self.dir.path().join(name))?)
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.dir.path().join(name), text)?)
    }

    fn openssl(&self, arguments: &str) -> Result<String> {
        let output = Command::new(testenv::Prerequisite::Utilities.program("openssl")?)
            .args(arguments.split(' '))
            .current_dir(self.dir.path())
            .stdin(Stdio::null())
            .output()
            .context("this test requires openssl")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "openssl {arguments}: {errors}");
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}
