//! Stream header validation.

use protocol::stream::StreamHeader;
use stream::header::check_version;

#[test]
fn accepts_version_1_0_and_later() {
    let is_accepted = |version: Option<&str>| {
        let version = version.map(str::to_owned);
        let header = StreamHeader {
            version,
            ..StreamHeader::default()
        };
        check_version(&header).is_ok()
    };
    for version in ["1.0", "1.1", "2.0", "10.0"] {
        assert!(is_accepted(Some(version)), "{version}");
    }
    for version in ["0.9", "1", "", "1.x", "x.0", "-1.0"] {
        assert!(!is_accepted(Some(version)), "{version}");
    }
    assert!(!is_accepted(None));
}
