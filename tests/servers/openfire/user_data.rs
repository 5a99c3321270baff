//! Imported vCards and privacy lists.

use tests::support::process::Home;

use super::access::import_rows;

const ANN: &str = "INSERT INTO OFUSER VALUES('ann','Vom Eise befreit',NULL,NULL,NULL,NULL)\n";

#[test]
fn report_names_vcard_that_its_owner_cannot_save() -> anyhow::Result<()> {
    for (photo_bytes, is_reported) in [(160 * 1024, false), (300 * 1024, true)] {
        let photo = "AAAA".repeat(photo_bytes / 3);
        let card = format!("<vCard xmlns=\"vcard-temp\"><PHOTO><BINVAL>{photo}</BINVAL></PHOTO></vCard>");
        let rows = [
            "CREATE MEMORY TABLE OFVCARD(USERNAME VARCHAR(64),VCARD LONGVARCHAR)\n".to_owned(),
            ANN.to_owned(),
            format!("INSERT INTO OFVCARD VALUES('ann','{card}')\n"),
        ];
        let report = import_rows(&Home::new()?, &rows, &["--dry-run"])?.to_string();
        assert_eq!(report.contains("its owner cannot save it"), is_reported, "{report}");
    }
    Ok(())
}

#[test]
fn contact_blocked_in_spark_stays_blocked() -> anyhow::Result<()> {
    let list = r#"<list xmlns="jabber:iq:privacy" name="mine"><item type="jid" value="pest@far.example" action="deny"
                  order="1"><message/><presence-out/></item></list>"#;
    let rows = [
        "CREATE MEMORY TABLE OFPRIVACYLIST(USERNAME VARCHAR(64),NAME VARCHAR(100),ISDEFAULT INTEGER,LIST LONGVARCHAR)\n"
            .to_owned(),
        ANN.to_owned(),
        format!("INSERT INTO OFPRIVACYLIST VALUES('ann','mine',1,'{}')\n", list.replace('\n', "")),
    ];
    let report = import_rows(&Home::new()?, &rows, &["--dry-run"])?;
    assert_eq!(report["counts"]["blocked"]["new"], 1, "{report}");
    Ok(())
}
