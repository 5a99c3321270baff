//! Migration notes for Openfire plugins, which are identified by file name or by their row in `ofVersion`.

use i18n::{Text, text};

/// Describes what replaces a plugin and what happens to its data. `name` must be lowercase.
pub(crate) fn migration_note(name: &str) -> Text {
    match name.split(['-', '.']).next().unwrap_or_default() {
        "monitoring" => {
            text!("the archive is imported; statistics and conversation lists without message text are not")
        }
        "bookmarks" | "clientcontrol" => text!(
            "bookmarks are added to each user's own; for future users, give a group an affiliation with the room. \
             Spark settings are not imported"
        ),
        "hazelcast" | "clustering" => text!("built in: connect the nodes to one database and enable clustering"),
        "restapi" | "userservice" => {
            text!("its endpoints are built in: see the properties that begin with openfire_api")
        }
        "userimportexport" => text!("built in: hearth account import and export"),
        "httpfileupload" => text!("built in; its files are not imported, so old links to them stop working"),
        "externalservicediscovery" | "stunserver" | "jinglenodes" => {
            text!("built in, but its settings are not imported: run hearth calls setup")
        }
        "pushnotification" => text!("built in; phones register again at their next login"),
        "inverse" | "jsxc" | "candy" | "pade" | "xmppweb" | "websocket" => {
            text!("a web client and WebSocket support are built in")
        }
        "search"
        | "avatarresizer"
        | "certificatemanager"
        | "nonsaslauthentication"
        | "presence"
        | "userstatus"
        | "jmxweb"
        | "dbaccess"
        | "xmldebugger"
        | "threaddump"
        | "heapdump" => {
            text!("no data to import; see the manual for an equivalent, if there is one")
        }
        "broadcast" | "motd" | "registration" | "subscription" | "emaillistener" | "blacklistspam" | "mucrtbl" => {
            text!("its settings are not imported; see the manual for the equivalent")
        }
        "packetfilter" | "contentfilter" => {
            text!("built in, but its rules are not imported: recreate them on the Integrations page")
        }
        "gateway" | "kraken" => text!("its data is not imported: connect a gateway as a component"),
        _ => text!("no equivalent; its data is not imported"),
    }
}
