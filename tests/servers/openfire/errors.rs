//! Import failures: corrupt data, wrong keys and full disks.

use std::{fs, process::Command};

use tests::support::{namespaces::in_own_machine, process::Home};

use super::{assert_contains, files, import, office, sum};

/// Corrupts a file's contents.
type Corruption = fn(String) -> String;

#[test]
fn errors_are_actionable_and_change_nothing() {
    let home = Home::new().unwrap().with_database().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let script = "embedded-db/openfire.script";
    let cases: [(&str, Corruption, &str); 8] = [
        (script, truncate_before_rooms, "its last lines are missing"),
        (script, |it| it.replace("YJ1nKWyrMeGvTKu", "another key"), "--security"),
        (
            "embedded-db/openfire.properties",
            |it| it.replace("no", "yes"),
            "stop it and import again",
        ),
        (
            script,
            |it| it.replace("'openfire','38'", "'openfire','77'"),
            "update Hearth",
        ),
        (
            script,
            |it| it.replace("'openfire','38'", "'openfire','16'"),
            "update Openfire first",
        ),
        (
            script,
            |it| it[..it.find("Liddell").unwrap()].to_owned(),
            "is truncated: it ends in the middle of line",
        ),
        (
            "embedded-db/openfire.lobs",
            |_| String::new(),
            "copy the whole embedded-db directory",
        ),
        (
            "conf/security.xml",
            |it| it.replace("</security>", ""),
            "security.xml is corrupt",
        ),
    ];
    for (file, corrupt, advice) in cases {
        files::write_embedded(directory.path(), &office::tables(38), 38);
        let path = directory.path().join(file);
        fs::write(
            &path,
            corrupt(String::from_utf8_lossy(&fs::read(&path).unwrap()).into_owned()),
        )
        .unwrap();
        assert_contains(
            &format!(
                "{:#}",
                import(&home, directory.path(), "office.example", &[]).unwrap_err()
            ),
            &[advice],
        );
    }
    files::write_embedded(directory.path(), &office::tables(38), 38);
    let home = home.with("TMPDIR", "/dev/full");
    assert_contains(
        &format!(
            "{:#}",
            import(&home, directory.path(), "office.example", &[]).unwrap_err()
        ),
        &["Free up space there"],
    );
    assert!(!home.hearth(&["host", "list"], "").unwrap().contains("office"));
}

#[test]
fn possibly_truncated_script_deletes_nothing() {
    let home = Home::new().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let mut tables = office::tables(29);
    // Without this table, the importer cannot be sure that Openfire has ever run.
    tables.retain(|table| table.name != "ofID");
    files::write_embedded(directory.path(), &tables, 29);
    import(&home, directory.path(), "office.example", &[]).unwrap();
    let path = directory.path().join("embedded-db/openfire.script");
    fs::write(&path, truncate_before_rooms(fs::read_to_string(&path).unwrap())).unwrap();
    let report = import(&home, directory.path(), "office.example", &[]).unwrap();
    assert_eq!(sum(&report, "removed"), 0, "{report:#}");
    assert_contains(&report["remarks"].to_string(), &["If the file was truncated"]);
}

/// Truncates a script at a line boundary, just before the rooms.
fn truncate_before_rooms(mut script: String) -> String {
    script.truncate(script.find("INSERT INTO OFMUCROOM").unwrap());
    script
}

#[test]
fn import_resumes_after_full_disk() -> anyhow::Result<()> {
    in_own_machine(|| {
        let home = Home::new()?;
        let directory = tempfile::tempdir()?;
        let host = "office.example";
        let mount = |options: &str| {
            let status = Command::new("mount")
                .args(["-t", "tmpfs", "-o", options, "tmpfs"])
                .arg(home.data())
                .status();
            assert!(status.unwrap().success());
        };
        fs::create_dir_all(home.data())?;
        mount("size=6m,mode=700");
        let text = "x".repeat(100_000);
        let path = directory.path().join("openfire.sql");
        let many =
            (0..60).map(|number| format!("boss@10.0.0.7\tfar@far.example\t\\N\t15000000000{number:02}\t{text}\t\\N\n"));
        let first = "alice@10.0.0.7\tbob@10.0.0.7\t";
        let dump = files::postgres_dump(&office::tables(34));
        fs::write(
            &path,
            dump.replace(first, &format!("{}{first}", many.collect::<String>())),
        )?;
        assert_contains(
            &format!("{:#}", import(&home, &path, host, &[]).unwrap_err()),
            &["out of disk space, free some up"],
        );
        mount("remount,size=100m");
        let report = import(&home, &path, host, &[])?;
        assert_eq!(report["counts"]["accounts"]["new"], 0);
        let found = home.hearth(&["archive", "search", "boss@office.example", "--limit", "99"], "")?;
        assert_eq!(found.matches("far@far.example").count(), 60);
        Ok(())
    })
}
