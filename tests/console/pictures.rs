//! Generates the screenshots for the README and the manual from a real cluster with several minutes of client traffic.

use std::{fs, time::Duration};

use anyhow::{Result, anyhow};
use testkit::client::{Client, Connect};
use tests::support::{
    markdown::{CHAPTERS, repository},
    process::{DOMAIN, Server},
};

use crate::{
    chromium::{Chromium, DESKTOP},
    cluster::Fleet,
    fixture::PASSWORD,
    test_ca::TestCa,
};

const USERS: [&str; 12] = [
    "Amara Okafor",
    "Ben Carter",
    "Chen Wei",
    "Dana Levi",
    "Elif Kaya",
    "Felix Braun",
    "Grace Kim",
    "Hugo Martin",
    "Ines Silva",
    "Jonas Berg",
    "Li Na",
    "Maria Novak",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by `cargo xtask pictures`"]
async fn generate_manual_pictures() -> Result<()> {
    let mut fleet = Fleet::with(3, |number, home| {
        home.with("HEARTH_NODE_NAME", &format!("chat{number}"))
            .with("HEARTH_PROPERTIES__BACKUP__INTERVAL_DAYS", "1")
    })
    .await?;
    let home = fleet.nodes[0].home();
    let issued = TestCa::new()?.issue(&[DOMAIN])?;
    home.hearth(&["cluster", "enable"], "")?;
    for user in USERS {
        let name = username(user);
        let add = ["account", "add", &name, "--full-name", user, "--password-stdin"];
        home.hearth(&add, PASSWORD)?;
    }
    let certificate = [
        ("chain", issued.chain.as_str()),
        ("key", &issued.key),
        ("everywhere", "yes"),
    ];
    fleet.logged_in(0).post("/", "/certificates/import", &certificate);
    let mut clients = Vec::new();
    for (server, count) in fleet.nodes.iter().zip([11, 7, 9]) {
        clients.push(connect(server, count, "laptop").await?);
    }
    let browser = Chromium::start().await?;
    let console = fleet.console(0);
    browser.emulate(DESKTOP).await?;
    browser.log_in(&console, "owner").await?;

    chat(&mut clients, 6).await;
    save_screenshot(&browser, &format!("{console}/cluster"), "clustering").await?;
    save_screenshot(&browser, &format!("{console}/accounts"), "accounts").await?;
    drop(fleet.nodes.remove(2).kill());
    clients[2] = connect(&fleet.nodes[1], 9, "phone").await?;
    chat(&mut clients, 4).await;
    save_screenshot(&browser, &console, "overview").await?;
    save_screenshot(&browser, &format!("{console}/cluster/charts"), "charts").await?;
    browser.close().await
}

fn username(user: &str) -> String {
    user.to_lowercase().replace(' ', ".")
}

/// Connects the first `count` users to `server`.
async fn connect(server: &Server, count: usize, device: &str) -> Result<Vec<Client>> {
    let mut clients = Vec::new();
    for user in &USERS[..count] {
        let jid = format!("{}@{DOMAIN}", username(user)).parse()?;
        let unbound = Connect::DirectTls(server.addresses().c2s_tls)
            .log_in(&jid, PASSWORD)
            .await;
        let unbound = unbound.map_err(|error| anyhow!("{error:?}"))?;
        let client = unbound.bind(&format!("{device}.{}", server.id())).await;
        clients.push(client.map_err(|error| anyhow!("{error:?}"))?);
    }
    Ok(clients)
}

/// Has the clients message themselves, varying the rate over time.
async fn chat(clients: &mut [Vec<Client>], minutes: usize) {
    for second in 0..minutes * 60 {
        for client in clients.iter_mut().flatten().step_by(1 + second / 90 % 3) {
            let to = client.jid.clone();
            client
                .send(format!(
                    "<message to='{to}' type='headline'><body>Hello</body></message>"
                ))
                .await;
            client.message().await;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn save_screenshot(browser: &Chromium, url: &str, name: &str) -> Result<()> {
    browser.open(url).await?;
    // The console uses the system UI font, but build machines have no typical desktop font.
    let font = "document.documentElement.style.fontFamily = 'Inter'";
    browser.page.execute(font, Vec::new()).await?;
    let path = repository(CHAPTERS).join(format!("images/{name}.png"));
    Ok(fs::write(path, browser.page.screenshot().await?)?)
}
