//! Tests the Debian package and the tarball on a clean system by running the commands in `install.md`.

mod phone;

use std::process::Command;

use anyhow::{Context as _, Result, anyhow, ensure};
use fantoccini::Locator;
use tests::support::{child, markdown};

use crate::chromium::Chromium;
use crate::first_chat;
use crate::machine::Machine;
use crate::support::{artifact, block_on, downloaded_package};

const DEB: &str = ".deb";
const TARBALL: &str = ".tar.gz";
/// Script that prints the test users' data, plus checksums for the encryption key and uploaded files.
const DUMP_DATA: &str = "
    sudo hearth account list | cut -d ' ' -f 1
    sudo hearth archive search juliet@localhost --text speaks
    sudo hearth file list
    find /var/lib/hearth/secret.key /var/lib/hearth/files -type f | sort | xargs sha256sum";
/// Script that reinstalls the package under a higher version number.
const UPGRADE: &str = "
    dpkg-deb --raw-extract hearth_*.deb /tmp/newer
    sed -i 's/^Version: .*/Version: 999.0.0-1/' /tmp/newer/DEBIAN/control
    dpkg-deb -Znone --build /tmp/newer /tmp/newer.deb
    sudo apt install /tmp/newer.deb";
/// Uses peer authentication, so it only works for processes running as `hearth`.
const LOCAL_DATABASE: &str = "postgres://hearth@localhost/hearth?host=/run/postgresql";
const MAIN_PID: &str = "systemctl is-active hearth; systemctl show --property MainPID hearth";

/// Script that succeeds if nothing is listening on coturn's port.
const NO_RELAY: &str = "! systemctl is-active coturn && ! grep ':0D96 ' /proc/net/udp";

/// The command blocks in `install.md`.
struct Guide {
    checksums: String,
    install: String,
    calls: String,
    /// Day-to-day administration commands.
    operate: String,
    remove: String,
    purge: String,
    run_tarball: String,
    install_tarball: String,
}

impl Guide {
    fn read() -> Result<Self> {
        let blocks: Result<[String; 10], _> = markdown::blocks("install.md", "sh package")?.try_into();
        let [
            checksums,
            install,
            calls,
            operate @ ..,
            remove,
            purge,
            run_tarball,
            install_tarball,
        ] = blocks.map_err(|_| anyhow!("install.md has an unexpected number of command blocks"))?;
        Ok(Self {
            checksums,
            install,
            calls,
            operate: operate.concat(),
            remove,
            purge,
            run_tarball,
            install_tarball,
        })
    }
}

#[test]
fn package_supports_first_chat_and_preserves_data() -> Result<()> {
    Machine::test(DEB, |machine| {
        let guide = Guide::read()?;
        machine.expect_output(&guide.checksums, ".deb: OK")?;
        machine.expect_output(&guide.install, "Hearth is running. This command shows the link")?;
        machine.until("journalctl -u hearth | grep -e '-L 9090:127.0.0.1:9090 -L 7070:127.0.0.1:7070'")?;
        let link = setup_link(machine)?;
        block_on(async {
            let browser = Chromium::start().await?;
            browser.open(&link).await?;
            browser.click("button[value=go]").await?;
            first_chat::create_administrator(&browser).await?;
            first_chat::invite_and_chat(browser).await.map(drop)
        })?;
        let data = machine.expect_output(DUMP_DATA, "She speaks")?;
        ensure!(data.contains("/var/lib/hearth/files/"), "{data}");
        machine.expect_output(&guide.operate, "juliet@localhost")?;

        let old_process = machine.run(MAIN_PID)?;
        machine.run("echo '# A note.' >> /etc/hearth/hearth.toml")?;
        machine.expect_output(UPGRADE, "Setting up hearth (999.0.0-1)")?;
        ensure!(machine.run(MAIN_PID)? != old_process, "the server was not restarted");
        machine.expect_output(DUMP_DATA, &data)?;

        // The manual says that this keeps a drained server stopped.
        machine.run("systemctl disable --now hearth; apt-get install --reinstall /tmp/newer.deb")?;
        ensure!(machine.run(MAIN_PID).is_err(), "apt started a disabled service");
        machine.run("systemctl enable --now hearth")?;

        machine.run(&guide.remove)?;
        ensure!(!machine.has("/usr/bin/hearth") && machine.run(MAIN_PID).is_err());
        machine.run(&guide.install)?;
        machine.run(MAIN_PID)?;
        machine.expect_output(DUMP_DATA, &data)?;
        machine.expect_output("cat /etc/hearth/hearth.toml", "# A note.")?;
        machine.expect_output("stat -c '%a %U:%G' /etc/hearth/hearth.toml", "640 root:hearth")?;

        // Without a terminal to confirm the deletion, a purge keeps the data.
        machine.expect_output(&guide.purge, "Hearth's data remains")?;
        ensure!(!machine.has("/etc/hearth"));
        machine.run(&guide.install)?;
        machine.expect_output(DUMP_DATA, &data).map(drop)
    })
}

#[test]
fn purge_deletes_data_only_when_confirmed() -> Result<()> {
    Machine::test(DEB, |machine| {
        for (response, is_kept) in [("", true), ("no", true), ("yes", false)] {
            machine.run(&Guide::read()?.install)?;
            let purge = format!("echo {response} | DEBIAN_FRONTEND=teletype dpkg --purge hearth");
            machine.expect_output(&purge, "Delete all Hearth data?")?;
            ensure!(machine.has("/var/lib/hearth/hearth.db") == is_kept, "{response:?}");
        }
        Ok(())
    })
}

#[test]
fn sudo_hearth_works_from_any_directory_with_or_without_server() -> Result<()> {
    Machine::test(DEB, |machine| {
        machine.run(&Guide::read()?.install)?;
        machine.run("cd /root; umask 077; echo 'a long password' > password; echo 'not this one' > hearth.toml")?;
        let add = |name: &str| format!("cd /root; sudo hearth account add {name}@localhost --password-file password");
        machine.run(&add("alice"))?;
        machine.run("systemctl stop hearth")?;
        machine.run(&add("bob"))?;
        machine.run("cd /root; sudo hearth backup backup.tar.gz; sudo hearth restore backup.tar.gz --replace --yes")?;
        machine.expect_output("sudo hearth check || true", "read from /etc/hearth/hearth.toml")?;
        // Start the server manually as root.
        machine.run(
            "hearth run --ready-file /tmp/ready & until [ -e /tmp/ready ]; do sleep 0.1; done; kill $!; wait $!",
        )?;
        let wrongly_owned = machine.run("find /var/lib/hearth ! -user hearth -o ! -group hearth")?;
        ensure!(
            wrongly_owned.is_empty() && !machine.has("/root/data"),
            "{wrongly_owned}"
        );
        machine.expect_output("systemctl start hearth; sudo hearth account list", "bob@localhost")?;
        machine
            .expect_output("! sudo -u nobody hearth account list", "use sudo")
            .map(drop)
    })
}

#[test]
fn wizard_configures_postgresql_and_cluster_starts_in_sandbox() -> Result<()> {
    Machine::test_with(&["postgresql"], DEB, |machine| {
        machine.run("sudo -u postgres createuser hearth; sudo -u postgres createdb --owner hearth hearth")?;
        machine.run(&Guide::read()?.install)?;
        let link = setup_link(machine)?;
        let lines = block_on(async {
            let browser = Chromium::start().await?;
            browser.open(&link).await?;
            browser.click("button[value=database]").await?;
            browser.click("#kind option[value=postgres]").await?;
            browser.type_into("#server", LOCAL_DATABASE).await?;
            browser.click("button[value=go]").await?;
            browser.until("Add these lines at the top of the file").await?;
            let lines = browser.page.find(Locator::Css("pre")).await?.text().await?;
            browser.close().await.map(|()| lines)
        })?;
        machine.run(&format!(
            "echo '{lines}' >/tmp/lines; sed -i '0r /tmp/lines' /etc/hearth/hearth.toml"
        ))?;
        machine.run("systemctl restart hearth")?;
        machine.until(&format!(
            "journalctl -u hearth | grep '/setup?token=' | grep -vF '{link}'"
        ))?;
        let link = setup_link(machine)?;
        block_on(async {
            let browser = Chromium::start().await?;
            browser.open(&link).await?;
            browser.click("button[value=go]").await?;
            first_chat::create_administrator(&browser).await?;
            browser.close().await
        })?;
        machine.run("systemctl stop hearth")?;
        machine.expect_output("sudo hearth config show", "postgres")?;
        machine.expect_output("sudo hearth admin list", "romeo@localhost")?;
        machine.run("systemctl start hearth; systemctl reload hearth; sudo hearth cluster enable")?;
        machine.until("sudo hearth cluster status | grep '^leader '").map(drop)
    })
}

#[test]
fn service_is_sandboxed_and_exposes_only_chat_ports() -> Result<()> {
    Machine::test(DEB, |machine| {
        machine.run(&Guide::read()?.install)?;
        machine.run("systemd-analyze security --threshold=20 hearth")?;
        ensure!(machine.run("systemd-analyze verify hearth.service")?.is_empty());
        let inside = "nsenter --mount --target $(systemctl show -P MainPID hearth)";
        machine.expect_output(&format!("! {inside} touch /srv/file"), "Read-only file system")?;
        // `sudo hearth` trusts this file as root, so the service user must not be able to modify it.
        machine.expect_output(
            "! sudo -u hearth tee -a /etc/hearth/hearth.toml </dev/null",
            "Permission denied",
        )?;
        machine.expect_output("grep Seccomp: /proc/$(systemctl show -P MainPID hearth)/status", "2")?;
        // The service can still bind the privileged ACME port.
        machine.run(r#"printf '[acme]\nlisten = "127.0.0.1:80"\n' >> /etc/hearth/hearth.toml"#)?;
        machine.run("systemctl restart hearth; : </dev/tcp/127.0.0.1/80")?;
        let listening = child::run(Command::new("ss").args(["--listening", "--tcp", "-nH"]), "")?;
        let addresses = listening.lines().filter_map(|line| line.split_whitespace().nth(3));
        let public = addresses.filter(|address| !address.starts_with("127.0.0.1:"));
        let mut ports: Vec<&str> = public.filter_map(|address| address.rsplit(':').next()).collect();
        ports.sort_unstable();
        ports.dedup();
        ensure!(ports == ["5222", "5223", "5269", "7443", "7777"], "{listening}");
        Ok(())
    })
}

#[test]
fn coturn_runs_only_after_calls_setup() -> Result<()> {
    let coturn = downloaded_package("coturn")?;
    Machine::test_with(&["coturn"], DEB, |machine| {
        let guide = Guide::read()?;
        let network = "ip link add eth0 up type veth peer router; ip link set router up
                       ip address add 192.0.2.1/24 dev eth0";
        child::run(Command::new("sh").args(["-ec", network]), "")?;
        machine.run("echo 192.0.2.1 example.org >> /etc/hosts")?;
        machine.copy_in(&coturn)?;

        // Debian's coturn is already installed and running as an open relay.
        machine.run("systemctl restart coturn; systemctl is-active coturn")?;
        machine.run(&guide.install)?;
        machine.expect_output("dpkg-query --show --showformat '${Recommends}' hearth", "coturn")?;
        machine.run(NO_RELAY)?;
        machine.run(&guide.remove)?;
        machine.expect_output("! systemctl is-enabled coturn", "disabled")?;

        // Both packages are installed in the same apt run.
        machine.run("dpkg --purge coturn; apt-get install ./hearth_*.deb ./coturn_*.deb")?;
        machine.run(NO_RELAY)?;
        machine.run("systemctl start coturn")?;
        machine.run(NO_RELAY)?;

        machine.run("sudo hearth host add example.org")?;
        machine.expect_output(&guide.calls, "The coturn service is using it")?;
        machine.expect_output("stat -c '%a %U:%G' /etc/turnserver.conf", "640 root:turnserver")?;
        machine.until("(sudo hearth check || true) | grep 'transport=udp accepted the credentials'")?;
        let checked = machine.run("sudo hearth check || true")?;
        ensure!(
            !checked.contains("XEP-0215") && !checked.contains("XEP-0065"),
            "{checked}"
        );

        // Calls in progress must survive rerunning the setup, upgrading Hearth and removing it.
        let process = "systemctl is-active coturn; systemctl is-enabled coturn; systemctl show -P MainPID coturn";
        let before = machine.run(process)?;
        machine.expect_output(&format!("systemctl stop hearth\n{}", guide.calls), "is up to date")?;
        ensure!(machine.run("find /var/lib/hearth ! -user hearth")?.is_empty());
        machine.run(UPGRADE)?;
        machine.run(&guide.remove)?;
        machine.expect_output(process, &before).map(drop)
    })
}

#[test]
fn package_includes_manuals_completions_and_licenses() -> Result<()> {
    Machine::test(DEB, |machine| {
        machine.run(&Guide::read()?.install)?;
        machine.expect_output("man hearth", "hearth-account(1)")?;
        machine.expect_output("man hearth account", "hearth-account-add(1)")?;
        ensure!(machine.has("/usr/share/hearth/manual/install.html"));
        let complete = "
            . /usr/share/bash-completion/completions/hearth
            COMP_WORDS=(hearth account passw) COMP_CWORD=2
            _hearth hearth passw account
            echo ${COMPREPLY[@]}";
        machine.expect_output(complete, "password-link")?;
        let licenses = machine.run("zcat /usr/share/doc/hearth/third-party-licenses.txt.gz")?;
        for words in [
            "\nrustls v",
            "Copyright (c) Tokio Contributors",
            // A notice required by the Apache License, and the license of a C library vendored in a crate.
            "Apache Arrow Object Store",
            "Microsoft Corporation, Daan Leijen",
            "Mozilla Public License Version 2.0",
            "GNU GENERAL PUBLIC LICENSE",
            "Ivan Sagalaev",
        ] {
            ensure!(licenses.contains(words), "license file is missing {words:?}");
        }
        ensure!(!licenses.contains("\nfantoccini v"), "a dev-dependency is listed");
        Ok(())
    })
}

#[test]
fn lintian_passes() -> Result<()> {
    let mut lintian = Command::new("lintian");
    lintian.args(["--allow-root", "--fail-on", "error,warning"]);
    child::run(lintian.arg(artifact(DEB)?), "").map(drop)
}

#[test]
fn tarball_runs_in_place_and_as_service() -> Result<()> {
    Machine::test(TARBALL, |machine| {
        let guide = Guide::read()?;
        machine.expect_output(&guide.checksums, ".tar.gz: OK")?;
        let by_hand = "systemd-run --unit by-hand --uid nobody --same-dir sh -e run.sh";
        let script = &guide.run_tarball;
        machine.run(&format!("chown nobody .; cat > run.sh <<'END'\n{script}END\n{by_hand}"))?;
        machine.until("journalctl -u by-hand | grep 'web client *http://localhost:7070/chat'")?;
        let get_manual = r"exec 3<>/dev/tcp/127.0.0.1/9090
            printf 'GET /manual/install.html HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n' >&3; cat <&3";
        machine.expect_output(get_manual, "Debian package")?;
        machine.run("systemctl stop by-hand")?;

        machine.run(&guide.install_tarball)?;
        setup_link(machine)?;
        machine.run("echo 'a long password' | sudo hearth account add alice@localhost --password-stdin")?;
        machine.expect_output(&guide.operate, "alice@localhost").map(drop)
    })
}

/// Extracts the setup wizard link from the journal, following the package's instructions to the operator.
fn setup_link(machine: &Machine) -> Result<String> {
    let line = machine.until("sudo journalctl -u hearth -o cat -n 30 | grep '/setup?token='")?;
    let link = line.split_whitespace().rfind(|word| word.starts_with("http://"));
    Ok(link.context("the journal has no link")?.to_owned())
}
