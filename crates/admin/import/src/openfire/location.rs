//! Locates Openfire's database and configuration files, starting from the path or URL that the operator provided.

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
        Options, Progress,
        dump::{self, Lobs, read_error},
        jdbc,
        properties::XmlProperties,
        run_blocking,
        security::SecurityConfig,
        tables::{TableCollector, Tables},
    },
    xep0227::{LenientXml, parse_leniently},
};

/// Directories searched for the configuration, relative to the given path. The Debian package uses `/etc/openfire` and
/// `/var/lib/openfire`, but symlinks both from its home directory.
const CONFIG_DIRS: [&str; 3] = ["conf", ".", "../conf"];
/// Directories searched for the embedded database, relative to the given path.
const EMBEDDED_DB_DIRS: [&str; 3] = ["embedded-db", ".", "../embedded-db"];
/// Identifies the audit log's sequence in Openfire's `ofID` table. Its row exists only once Openfire has run, which
/// distinguishes a used database from a freshly created one.
const AUDIT_SEQUENCE: i64 = 25;

/// Openfire's database and files.
pub(crate) struct SourceLocation {
    database: Database,
    /// Path to `security.xml`, if found.
    pub(crate) security_path: Option<PathBuf>,
    /// The values in `openfire.xml`.
    pub(crate) xml_properties: XmlProperties,
    /// Names of the installed plugins. Empty if the plugin directory is unknown.
    pub(crate) plugins: Vec<String>,
}

enum Database {
    /// A dump, or the script of an embedded database.
    File(PathBuf),
    Url(String),
    /// The database configured in `openfire.xml`.
    Configured,
}

impl SourceLocation {
    pub(crate) fn find(options: &Options) -> Result<Self, Text> {
        let source = options.source.trim();
        let path = Path::new(options.source.trim());
        let is_url = source.contains("://") || source.starts_with("jdbc:");
        let is_directory = !is_url && fs::metadata(path).map_err(|error| read_error(path, &error))?.is_dir();
        if is_directory {
            fs::read_dir(path).map_err(|error| read_error(path, &error))?;
        }
        let home = if is_directory {
            Some(path)
        } else if is_url {
            None
        } else {
            path.parent()
        };

        let find = |dirs: [&str; 3], name: &str| {
            let mut candidates = home.iter().flat_map(|home| dirs.map(|dir| home.join(dir).join(name)));
            // Treat an inaccessible path as existing, so that reading it reports the permission error.
            candidates.find(|path| path.try_exists().unwrap_or(true))
        };
        let configuration = find(CONFIG_DIRS, "openfire.xml")
            .map(|path| read_xml(&path))
            .transpose()?;
        let xml_properties = configuration.as_ref().map_or_default(XmlProperties::from_xml);

        let provider = xml_properties.raw("connectionProvider.className");
        // Installations upgraded from Wildfire keep the old file names.
        let script = find(EMBEDDED_DB_DIRS, "openfire.script").or_else(|| find(EMBEDDED_DB_DIRS, "wildfire.script"));
        let is_embedded = provider.is_none_or(|class| class.contains("Embedded"));
        let database = match script {
            _ if is_url => Database::Url(source.to_owned()),
            _ if !is_directory => Database::File(path.to_owned()),
            Some(script) if is_embedded => Database::File(script),
            _ if xml_properties.raw("database.defaultProvider.serverURL").is_some() => Database::Configured,
            _ => {
                return Err(text!(
                    "{source} contains neither embedded-db/openfire.script nor a conf/openfire.xml with database \
                     settings: specify Openfire's directory, a dump, or a database URL"
                ));
            }
        };

        let plugins = if is_directory {
            fs::read_dir(path.join("plugins")).ok()
        } else {
            None
        };
        let plugins = plugins.into_iter().flatten().flatten().map(|entry| entry.path());
        let plugins =
            plugins.filter(|path| path.is_dir() || path.extension().is_some_and(|ext| ext == "jar" || ext == "war"));
        let explicit_security = options.security.as_ref().map(|path| {
            if path.is_dir() {
                path.join("security.xml")
            } else {
                path.clone()
            }
        });
        Ok(Self {
            database,
            security_path: explicit_security.or_else(|| find(CONFIG_DIRS, "security.xml")),
            xml_properties,
            plugins: plugins
                .filter_map(|path| Some(path.file_stem()?.to_string_lossy().to_lowercase()))
                .collect(),
        })
    }

    /// Copies Openfire's tables to temporary files. If Openfire appears to be still running, also returns a message
    /// that describes the evidence.
    pub(crate) async fn read(
        &self,
        security: &SecurityConfig,
        progress: &Progress,
    ) -> Result<(Tables, Option<Text>), Text> {
        let (url, password) = match &self.database {
            Database::File(path) => {
                let path = path.clone();
                let progress = progress.clone();
                return run_blocking(move || read_file(&path, &progress)).await;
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
        let mut tables = TableCollector::default();
        let address = jdbc::redact(&url);
        // `read_tables` returns the number of other connections to the database.
        let read = async { ForeignDatabase::new(&url, &password)?.read_tables(&mut tables).await };
        let other_connections = read.await.map_err(|reason| {
            text!(
                "failed to read Openfire's database {address}: {reason}. Start it, or specify another URL, a dump, or \
                 the file embedded-db/openfire.script"
            )
        })?;
        let evidence = (other_connections > 0).then(|| {
            text!(
                "its database has other connections ({others})",
                others = other_connections
            )
        });
        Ok((tables.finish()?, evidence))
    }
}

/// Reads a dump, or an embedded (HSQLDB) database together with its transaction log and large objects. Returns the same
/// pair as `SourceLocation::read`.
fn read_file(path: &Path, progress: &Progress) -> Result<(Tables, Option<Text>), Text> {
    let mut tables = TableCollector::default();
    let sibling = |extension| path.with_extension(extension);
    // `dump::read` returns whether the file is in HSQLDB format. Any other dump is self-contained.
    if !dump::read(path, &mut tables, progress)? {
        return Ok((tables.finish()?, None));
    }
    let has_log = fs::metadata(sibling("log")).is_ok_and(|log| log.len() > 0);
    if has_log {
        dump::read(&sibling("log"), &mut tables, progress)?;
    }

    let mut tables = tables.finish()?;
    // Unlike a dump, an HSQLDB script has no closing comment, so truncation has to be inferred from an empty last
    // table. That table is legitimately empty only if Openfire has never run.
    tables.may_be_truncated = tables.is_last_table_empty();
    let has_run = tables
        .load_rows("ofid")?
        .iter()
        .any(|row| row.int("idtype") == Some(AUDIT_SEQUENCE));
    if tables.may_be_truncated && has_run {
        return Err(text!(
            "{file} is truncated: its last lines are missing. Copy it again, or create a new dump",
            file = path.display()
        ));
    }

    tables.lobs = Lobs::open(&sibling("lobs"), &tables)?;
    let is_open = fs::read_to_string(sibling("properties")).is_ok_and(|state| state.contains("modified=yes"));
    Ok((
        tables,
        (has_log || is_open).then(|| text!("its embedded database was not closed")),
    ))
}

/// Reads one of Openfire's XML configuration files.
pub(crate) fn read_xml(path: &Path) -> Result<Element, Text> {
    let file = fs::File::open(path);
    let mut xml = String::new();
    let read = file.and_then(|file| LenientXml::new(BufReader::new(file)).read_to_string(&mut xml));
    read.map_err(|error| read_error(path, &error))?;
    let corrupt = |_| {
        text!(
            "{file} is corrupt: it is not well-formed XML. Copy it again",
            file = path.display()
        )
    };
    parse_leniently(&xml, "").map(|(root, _)| root).map_err(corrupt)
}
