//! The page that migrates from Openfire.

use std::fs;

use anyhow::Result;

use crate::fixture::{Fixture, eventually};

const PAGE: &str = "/import";
const DATABASE: &str = "\
CREATE MEMORY TABLE OFVERSION(NAME VARCHAR(50),VERSION INTEGER)
CREATE MEMORY TABLE OFPROPERTY(NAME VARCHAR(100),PROPVALUE VARCHAR(4000))
INSERT INTO OFVERSION VALUES('openfire',22)
INSERT INTO OFPROPERTY VALUES('xmpp.domain','office.example')
";

#[test]
fn dry_run_lists_differences_and_import_enables_compatibility_on_request() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let directory = tempfile::tempdir()?;
    fs::write(directory.path().join("openfire.script"), DATABASE)?;
    let source = ("source", directory.path().to_str().unwrap());

    owner
        .post(PAGE, PAGE, &[source, ("act", "rehearse")])
        .redirects_to(PAGE);
    eventually(|| owner.get(PAGE).body.contains("Dry run complete"))?;
    owner
        .get(PAGE)
        .says(200, "hearth property set c2s.plaintext_networks")
        .says(200, "DIGEST-MD5")
        .says(200, r#"name="compat""#);

    let with_compat = [source, ("act", "import"), ("compat", "yes")];
    owner.post(PAGE, PAGE, &with_compat).redirects_to(PAGE);
    eventually(|| owner.get(PAGE).body.contains("was imported into"))?;
    let hosts = fixture.hearth(&["property", "get", "compat.openfire_hosts", "--json"])?;
    assert!(hosts.contains("office.example"), "{hosts}");
    Ok(())
}
