//! What becomes of Openfire's plugins. Each is known by its file, or by its row in `ofVersion`.

use i18n::{Text, text};

/// Says what becomes of the plugin with this name, in lower case.
pub(crate) fn fate(name: &str) -> Text {
    match name.split(['-', '.']).next().unwrap_or_default() {
        "monitoring" => {
            text!("the archive is imported; statistics and conversation lists without message text are not")
        }
        "bookmarks" | "clientcontrol" => text!(
            "bookmarks are added to each user's own; for future users, give a group an affiliation with the room. \
             Settings for Spark are left out"
        ),
        "hazelcast" | "clustering" => text!("built in: connect the servers to one database, and enable clustering"),
        "restapi" | "userservice" => text!("its paths are built in: see the properties that begin with openfire_api"),
        "userimportexport" => text!("built in: hearth account import and export"),
        "httpfileupload" => text!("built in; its files are left out, so old links to them stop working"),
        "externalservicediscovery" | "stunserver" | "jinglenodes" => {
            text!("built in, but its settings are left out: run hearth calls setup")
        }
        "pushnotification" => text!("built in; phones register again at their next login"),
        "inverse" | "jsxc" | "candy" | "pade" | "xmppweb" | "websocket" => {
            text!("a chat page and WebSocket are built in")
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
            text!("its settings are left out; see the manual for the equivalent")
        }
        "packetfilter" | "contentfilter" => {
            text!("built in, but its rules are left out: enter them on the page Integrations")
        }
        "gateway" | "kraken" => text!("its data is left out: connect a gateway as a component"),
        _ => text!("it has no counterpart, and its data is left out"),
    }
}
