use crate::lock_request;
use ops::{
    OpsError,
    accounts::{ListDevices, Password, RevokeDevice, SetPassword},
};
use storage::{DeviceActivity, PushDevice};

use crate::{fixture, local};

#[tokio::test]
async fn revoking_device_logs_it_out() {
    let fixture = fixture().await;
    let storage = &fixture.storage;
    let jid = "a@one.example";
    fixture.add(jid).await;
    let host = storage.hosts().find("one.example").await.unwrap().unwrap();
    let account = storage.accounts().find(host, "a").await.unwrap().unwrap();
    let used = |resource: &str, credentials_version| DeviceActivity {
        client: resource.to_owned(),
        resource: resource.to_owned(),
        software: None,
        name: None,
        credentials_version,
        at: storage::time(resource.len().try_into().unwrap()),
    };
    let version = account.credentials_version;
    let uses = [("x", Some(version)), ("away", Some(version)), ("without access", None)];
    let uses = uses.map(|(resource, version)| (account.id, used(resource, version)));
    storage.devices().record(&uses).await.unwrap();

    let listed = fixture
        .call(&local(), ListDevices { jid: jid.to_owned() })
        .await
        .unwrap()
        .devices;
    let found: Vec<_> = listed
        .iter()
        .map(|device| (device.title(), device.is_connected))
        .collect();
    assert_eq!(found, [("away", false), ("x", true)]);
    let knows_password = fixture
        .call(
            &local(),
            RevokeDevice {
                jid: jid.to_owned(),
                device: listed[1].id.clone(),
            },
        )
        .await
        .unwrap()
        .knows_password;
    assert!(knows_password);
    let closed = fixture.live.revoked.lock().unwrap().clone();
    assert_eq!(closed, [jid]);
    let unknown = fixture
        .call(
            &local(),
            RevokeDevice {
                jid: jid.to_owned(),
                device: i64::MAX.to_string(),
            },
        )
        .await
        .map(|it| it.knows_password);
    assert!(matches!(unknown, Err(OpsError::DeviceNotFound)), "{unknown:?}");
}

#[tokio::test]
async fn losing_access_disables_push_notifications() {
    let fixture = fixture().await;
    let storage = &fixture.storage;
    let address = "a@one.example";
    fixture.add(address).await;
    let host = storage.hosts().find("one.example").await.unwrap().unwrap();
    let account = storage.accounts().find(host, "a").await.unwrap().unwrap().id;
    let used = DeviceActivity {
        client: String::new(),
        resource: "x".to_owned(),
        software: None,
        name: None,
        credentials_version: None,
        at: storage::time(1),
    };
    storage.devices().record(&[(account, used)]).await.unwrap();
    let id = fixture
        .call(
            &local(),
            ListDevices {
                jid: address.to_owned(),
            },
        )
        .await
        .unwrap()
        .devices[0]
        .id
        .clone();
    let services = storage.push_registrations();
    let phone = PushDevice {
        resource: "x",
        client: "",
    };
    let actor = local();
    let password = Password::new("deny thy father".to_owned());
    for operation in ["revoke", "password", "lock"] {
        services
            .enable(account, "push.example", "n", &phone, None)
            .await
            .unwrap();
        match operation {
            "revoke" => fixture
                .call(
                    &actor,
                    RevokeDevice {
                        jid: address.to_owned(),
                        device: id.clone(),
                    },
                )
                .await
                .map(drop),
            "password" => fixture
                .call(
                    &actor,
                    SetPassword {
                        jid: address.to_owned(),
                        password: password.clone(),
                    },
                )
                .await
                .map(drop),
            _ => fixture
                .call(&actor, lock_request(address, &crate::PERMANENT_LOCK))
                .await
                .map(drop),
        }
        .unwrap();
        assert_eq!(services.list(account).await.unwrap(), [], "{operation}");
        let revoked = std::mem::take(&mut *fixture.live.revoked.lock().unwrap());
        assert_eq!(revoked, [address], "{operation}");
    }
}
