use import::accounts::{AccountRecord, ExportAccounts, ImportAccounts, ImportResult};
use ops::accounts::{AccountLock, AddAccount};

use crate::{fixture, local, lock_request, password};

fn record(line: &str) -> AccountRecord {
    let mut record: AccountRecord = serde_json::from_str(line).unwrap();
    record.derive_keys(4096).unwrap();
    record
}

#[tokio::test]
async fn export_and_import_preserve_keys_and_lock() {
    let from = fixture().await;
    let to = fixture().await;
    from.add("a@one.example").await;
    let lock = AccountLock {
        reason: Some("spam".into()),
        until: None,
    };
    from.call(&local(), lock_request("a@one.example", &lock)).await.unwrap();
    let page = || ExportAccounts {
        host: Some("one.example".into()),
        ..ExportAccounts::default()
    };
    let records = from.call(&local(), page()).await.unwrap().records;
    let line = serde_json::to_string(&records[0]).unwrap();
    assert!(
        line.contains("scram-sha-256") && line.contains("scram-sha-1") && !line.contains("password"),
        "{line}"
    );

    let imported = to
        .call(
            &local(),
            ImportAccounts {
                records: vec![serde_json::from_str(&line).unwrap()],
                ..ImportAccounts::default()
            },
        )
        .await
        .unwrap();

    assert_eq!(
        imported,
        ImportResult {
            created: 1,
            ..ImportResult::default()
        }
    );
    assert_eq!(to.call(&local(), page()).await.unwrap().records, records);
}

/// The document matches the output of the Prosody 0.12 migrator.
#[tokio::test]
async fn import_counts_sha_1_only_accounts() {
    const DOCUMENT: &str = "<server-data xmlns='urn:xmpp:pie:0'><host jid='one.example'>\
        <user name='new' password='pw'/><user name='old'>\
        <scram-credentials xmlns='urn:xmpp:pie:0#scram' mechanism='SCRAM-SHA-1'>\
        <server-key>v7n/uCuR+RsjLqGBnVFCGjZc1+Q=</server-key><stored-key>tswSiJmo4Bs8h1Om897XhNBr//E=</stored-key>\
        <iter-count>10000</iter-count><salt>Y2U5Y2I3MWYtNWNkMS00Yzg4LTk3M2YtZTA3ZjU4Y2Y3MDU3</salt>\
        </scram-credentials></user></host></server-data>";
    let fixture = fixture().await;
    let imported = fixture
        .call(
            &local(),
            ImportAccounts {
                document: Some(DOCUMENT.to_owned()),
                ..ImportAccounts::default()
            },
        )
        .await
        .unwrap();
    assert_eq!((imported.created, imported.sha_1_only), (2, 1), "{imported:?}");
    let mut records = ["a", "b"].map(|name| record(&format!(r#"{{"jid":"{name}@one.example","password":"x"}}"#)));
    records[0].sha256 = None;
    let imported = fixture
        .call(
            &local(),
            ImportAccounts {
                records: records.to_vec(),
                ..ImportAccounts::default()
            },
        )
        .await
        .unwrap();
    assert_eq!((imported.created, imported.sha_1_only), (2, 1), "{imported:?}");
}

#[tokio::test]
async fn import_does_not_change_existing_accounts() {
    let fixture = fixture().await;
    fixture.add("a@one.example").await;
    let page = || ExportAccounts {
        host: Some("one.example".into()),
        ..ExportAccounts::default()
    };
    let before = fixture.call(&local(), page()).await.unwrap().records;
    let records = [
        r#"{"jid":"a@one.example","password":"x"}"#,
        r#"{"jid":"b@two.example","password":"x"}"#,
    ]
    .map(record);
    let imported = fixture
        .call(
            &local(),
            ImportAccounts {
                records: records.to_vec(),
                ..ImportAccounts::default()
            },
        )
        .await
        .unwrap();
    assert_eq!((imported.created, imported.existing), (1, 1));
    assert_eq!(fixture.call(&local(), page()).await.unwrap().records, before);
}

#[tokio::test]
async fn import_accepts_password_or_keys_but_not_both() {
    const KEYS: &str = r#""scram-sha-1":{"salt":"","iterations":1,"stored_key":"","server_key":""}"#;
    let fixture = fixture().await;
    let records = [
        r#"{"jid":"a@one.example","password":"x"}"#.to_owned(),
        format!(r#"{{"jid":"b@one.example","password":"x",{KEYS}}}"#),
    ]
    .map(|line| serde_json::from_str::<AccountRecord>(&line).unwrap());
    let imported = fixture
        .call(
            &local(),
            ImportAccounts {
                records: records.to_vec(),
                ..ImportAccounts::default()
            },
        )
        .await
        .unwrap();
    assert_eq!(imported.created, 1);
    let reason = imported.rejected[0].reason.to_string();
    assert_eq!(reason, "both a password and keys were given: use only one of them");
}

#[tokio::test]
async fn invalid_records_are_reported_and_valid_ones_imported() {
    const KEY: &str = r#"{"salt":"c2FsdA==","iterations":4096,"stored_key":"AA==","server_key":"AA=="}"#;
    let fixture = fixture().await;
    let records = [
        r#"{"jid":"a@three.example","password":"x"}"#.to_owned(),
        r#"{"jid":"a","password":"x"}"#.to_owned(),
        r#"{"jid":"b@one.example"}"#.to_owned(),
        format!(r#"{{"jid":"c@one.example","scram-sha-1":{KEY}}}"#),
        format!(
            r#"{{"jid":"d@one.example","scram-sha-1":{}}}"#,
            KEY.replace("AA==", "?")
        ),
        r#"{"jid":"e@one.example","password":"x"}"#.to_owned(),
    ]
    .map(|line| record(&line));
    let imported = fixture
        .call(
            &local(),
            ImportAccounts {
                records: records.to_vec(),
                ..ImportAccounts::default()
            },
        )
        .await
        .unwrap();
    let reasons: Vec<_> = imported
        .rejected
        .iter()
        .map(|rejected| rejected.reason.to_string())
        .collect();
    let expected = [
        "this server has no host three.example; its hosts are one.example, two.example",
        "\"a\" is not a valid JID: it must look like user@host",
        "no password or keys were given",
        "a key has the wrong length for its mechanism",
        "a key or salt is not valid base64",
    ];
    assert_eq!(reasons, expected);
    assert_eq!(imported.created, 1);
}

#[tokio::test]
async fn lookalike_names_are_rejected_unless_allowed() {
    let fixture = fixture().await;
    fixture.add("modern@one.example").await;
    let expected =
        "this name looks like the existing account modern@one.example: choose another name, or allow lookalike names";
    let secret = password("secret");
    let rejected = fixture
        .call(
            &local(),
            AddAccount {
                jid: "modem@one.example".to_owned(),
                password: secret.clone(),
                ..AddAccount::default()
            },
        )
        .await;
    assert_eq!(rejected.unwrap_err().to_string(), expected);
    // Names are compared only within a host.
    fixture.add("modem@two.example").await;
    let records = [
        r#"{"jid":"modem@one.example","password":"x"}"#,
        r#"{"jid":"modern@one.example","password":"x"}"#,
        r#"{"jid":"juliet@one.example","password":"x"}"#,
    ]
    .map(record);
    let imported = fixture
        .call(
            &local(),
            ImportAccounts {
                records: records.to_vec(),
                ..ImportAccounts::default()
            },
        )
        .await
        .unwrap();
    assert_eq!((imported.created, imported.existing), (1, 1));
    assert_eq!(imported.rejected[0].reason.to_string(), expected);
    let import = ImportAccounts {
        records: records.into(),
        allow_lookalikes: true,
        ..ImportAccounts::default()
    };
    let imported = fixture.call(&local(), import).await.unwrap();
    assert_eq!((imported.created, imported.existing), (1, 2));
    let add = AddAccount {
        jid: "rnodern@one.example".to_owned(),
        password: secret,
        allow_lookalike: true,
        ..AddAccount::default()
    };
    fixture.call(&local(), add).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locked_account_is_never_unlocked_during_import() {
    let fixture = fixture().await;
    let host = fixture.storage.hosts().find("one.example").await.unwrap().unwrap();
    let names: Vec<String> = (0..300).map(|number| format!("user{number}")).collect();
    let template = record(r#"{"jid":"x@one.example","password":"x","lock":{"reason":"spam","until":null}}"#);
    let records: Vec<AccountRecord> = names
        .iter()
        .map(|name| AccountRecord {
            jid: format!("{name}@one.example"),
            ..template.clone()
        })
        .collect();
    let storage = fixture.storage.clone();
    // Race the import by reading each account as soon as it exists.
    let seen_unlocked = tokio::spawn(async move {
        let mut unlocked = Vec::new();
        for name in names {
            let account = loop {
                if let Some(account) = storage.accounts().find(host, &name).await.unwrap() {
                    break account;
                }
                tokio::task::yield_now().await;
            };
            if account.lock.is_none() {
                unlocked.push(name);
            }
        }
        unlocked
    });
    let imported = fixture
        .call(
            &local(),
            ImportAccounts {
                records: records.clone(),
                ..ImportAccounts::default()
            },
        )
        .await
        .unwrap();
    assert_eq!(imported.created, 300);
    assert_eq!(seen_unlocked.await.unwrap(), Vec::<String>::new());
}

#[test]
fn record_with_conflicting_or_unknown_fields_is_rejected() {
    let both =
        r#"{"jid":"a@b","password":"x","scram-sha-1":{"salt":"","iterations":1,"stored_key":"","server_key":""}}"#;
    let mut both: AccountRecord = serde_json::from_str(both).unwrap();
    assert!(both.derive_keys(4096).is_err());
    assert!(serde_json::from_str::<AccountRecord>(r#"{"jid":"a@b","passwort":"x"}"#).is_err());
}

#[test]
fn debug_output_hides_passwords_and_keys() {
    let mut record: AccountRecord = serde_json::from_str(r#"{"jid":"a@b","password":"hunter2"}"#).unwrap();
    assert!(!format!("{record:?}").contains("hunter2"));
    record.derive_keys(4096).unwrap();
    assert_eq!(record.password, None, "deriving the keys should discard the password");
    let key = record.sha256.clone().unwrap().stored_key;
    assert!(!format!("{record:?}").contains(&key));
}
