//! Finds Openfire's database and its files, from what the operator has named.

use std::{
    fs,
    io::{BufReader, Read as _},
    path::{Path, PathBuf},
};

use i18n::{StaticText, Text, text};
use protocol::Element;
use storage::ForeignDatabase;

use crate::{
    openfire::{
        Options, Progress, blocking,
        dump::{self, Lobs, unreadable},
        jdbc,
        properties::XmlProperties,
        security::Security,
        tables::{Collector, Tables},
    },
    xep0227::{LenientXml, parse_leniently},
};

/// Places of the configuration and of the embedded database, seen from a directory that an operator may name. Debian's package
/// has them in `/etc/openfire` and `/var/lib/openfire`, with links in its home directory.
const CONFIGURATIONS: [&str; 3] = ["conf", ".", "../conf"];
const EMBEDDED: [&str; 3] = ["embedded-db", ".", "../embedded-db"];
/// Number of the sequence for the audit log, in the table `ofID`. Only a running Openfire adds it.
const AUDIT_SEQUENCE: i64 = 25;

/// Openfire's database and files.
pub(crate) struct Location {
    database: Database,
    /// The file `security.xml`.
    pub(crate) security: Option<PathBuf>,
    /// The values in `openfire.xml`.
    pub(crate) xml_properties: XmlProperties,
    /// Names of the installed plugins, as far as their directory is known.
    pub(crate) plugins: Vec<String>,
}

enum Database {
    /// A dump, or the script of an embedded database.
    File(PathBuf),
    Url(String),
    /// The one that `openfire.xml` names.
    Configured,
}

impl Location {
    pub(crate) fn find(options: &Options) -> Result<Self, Text> {
        let (source, path) = (options.source.trim(), Path::new(options.source.trim()));
        let is_url = source.contains("://") || source.starts_with("jdbc:");
        let is_directory = !is_url && fs::metadata(path).map_err(|error| unreadable(path, &error))?.is_dir();
        if is_directory {
            fs::read_dir(path).map_err(|error| unreadable(path, &error))?;
        }
        let home = if is_directory {
            Some(path)
        } else {
            path.parent().filter(|_| !is_url)
        };
        let find = |places: [&str; 3], name: &str| {
            let mut found = home
                .iter()
                .flat_map(|home| places.map(|place| home.join(place).join(name)));
            // Reading a file that may not be read gives the better error.
            found.find(|path| path.try_exists().unwrap_or(true))
        };
        let configuration = find(CONFIGURATIONS, "openfire.xml")
            .map(|path| read_xml(&path))
            .transpose()?;
        let xml_properties = configuration.as_ref().map(XmlProperties::of).unwrap_or_default();
        let provider = xml_properties.plain("connectionProvider.className");
        // A server that began as Wildfire keeps that name for its files.
        let script = find(EMBEDDED, "openfire.script").or_else(|| find(EMBEDDED, "wildfire.script"));
        let script = script.filter(|_| provider.is_none_or(|it| it.contains("Embedded")));
        let database = match script {
            _ if is_url => Database::Url(source.to_owned()),
            _ if !is_directory => Database::File(path.to_owned()),
            Some(script) => Database::File(script),
            None if xml_properties.plain("database.defaultProvider.serverURL").is_some() => Database::Configured,
            None => {
                return Err(text!(
                    "{source} has neither embedded-db/openfire.script nor a conf/openfire.xml that names a database: name \
                     Openfire's directory, a dump, or the address of its database"
                ));
            }
        };
        let plugins = home
            .filter(|_| is_directory)
            .and_then(|home| fs::read_dir(home.join("plugins")).ok());
        let plugins = plugins.into_iter().flatten().flatten().map(|entry| entry.path());
        let plugins =
            plugins.filter(|path| path.is_dir() || path.extension().is_some_and(|it| it == "jar" || it == "war"));
        let named = options.security.as_ref().map(|path| {
            if path.is_dir() {
                path.join("security.xml")
            } else {
                path.clone()
            }
        });
        Ok(Self {
            database,
            security: named.or_else(|| find(CONFIGURATIONS, "security.xml")),
            xml_properties,
            plugins: plugins
                .filter_map(|path| Some(path.file_stem()?.to_string_lossy().to_lowercase()))
                .collect(),
        })
    }

    /// Copies the tables. Also returns the reason to think that Openfire runs.
    pub(crate) async fn read(&self, security: &Security, progress: &Progress) -> Result<(Tables, Option<Text>), Text> {
        let (url, password) = match &self.database {
            Database::File(path) => {
                let (path, progress) = (path.clone(), progress.clone());
                return blocking(move || read_file(&path, &progress)).await;
            }
            Database::Url(url) if url.starts_with("jdbc:") => jdbc::to_url(url, "", "")?,
            Database::Url(url) => (url.clone(), String::new()),
            Database::Configured => {
                let value = |name| {
                    self.xml_properties
                        .get(&format!("database.defaultProvider.{name}"), security)
                };
                jdbc::to_url(&value("serverURL")?, &value("username")?, &value("password")?)?
            }
        };
        progress.begin(StaticText("reading Openfire's database"), 0);
        let (mut tables, address) = (Collector::default(), jdbc::without_secrets(&url));
        let others = async { ForeignDatabase::new(&url, &password)?.read_tables(&mut tables).await };
        let others = others
            .await
            .map_err(|why| text!("Openfire's database {address} cannot be read: {why}. Start it, or name another address, a dump, or the file embedded-db/openfire.script"))?;
        let sign = (others > 0).then(|| text!("its database has other connections ({others})"));
        Ok((tables.finish()?, sign))
    }
}

/// Reads a dump, or an embedded database with its log and its large values.
fn read_file(path: &Path, progress: &Progress) -> Result<(Tables, Option<Text>), Text> {
    let (mut tables, beside) = (Collector::default(), |extension| path.with_extension(extension));
    if !dump::read(path, &mut tables, progress)? {
        return Ok((tables.finish()?, None));
    }
    let has_log = fs::metadata(beside("log")).is_ok_and(|log| log.len() > 0);
    if has_log {
        dump::read(&beside("log"), &mut tables, progress)?;
    }
    let mut tables = tables.finish()?;
    // The script has no mark at its end.
    tables.may_be_cut = tables.is_last_empty();
    let has_run = tables
        .all("ofid")?
        .iter()
        .any(|row| row.int("idtype") == Some(AUDIT_SEQUENCE));
    if tables.may_be_cut && has_run {
        return Err(text!(
            "{file} is damaged: its last lines are missing. Copy it again, or make a new dump",
            file = path.display()
        ));
    }
    tables.lobs = Lobs::open(&beside("lobs"), &tables)?;
    let is_open = fs::read_to_string(beside("properties")).is_ok_and(|state| state.contains("modified=yes"));
    Ok((
        tables,
        (has_log || is_open).then(|| text!("its embedded database was not closed")),
    ))
}

/// Reads a file of the configuration.
pub(crate) fn read_xml(path: &Path) -> Result<Element, Text> {
    let (file, mut xml) = (fs::File::open(path), String::new());
    let read = file.and_then(|file| LenientXml::new(BufReader::new(file)).read_to_string(&mut xml));
    read.map_err(|error| unreadable(path, &error))?;
    let damaged = |_| {
        text!(
            "{file} is damaged: it is not well-formed XML. Copy it again",
            file = path.display()
        )
    };
    parse_leniently(&xml, "").map(|(root, _)| root).map_err(damaged)
}
