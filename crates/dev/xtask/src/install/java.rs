//! Installs the Java client libraries used by `cargo xtask test --full`.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::install_once;
use crate::command;

/// The directories under `target/tools`, each with the artifacts of one class path. Maven does not resolve transitive
/// dependencies here.
const CLASS_PATHS: &[(&str, &[&str])] = &[
    ("java", CURRENT),
    ("smack-3.2", SMACK_3_2),
    ("smack-4.1", SMACK_4_1),
    ("smack-4.2", SMACK_4_2),
];
/// Smack (the version Spark uses), the Openfire REST API client and all of their dependencies.
const CURRENT: &[&str] = &[
    "org.igniterealtime.smack:smack-core:4.5.0-rc1",
    "org.igniterealtime.smack:smack-extensions:4.5.0-rc1",
    "org.igniterealtime.smack:smack-im:4.5.0-rc1",
    "org.igniterealtime.smack:smack-java11:4.5.0-rc1",
    "org.igniterealtime.smack:smack-resolver-javax:4.5.0-rc1",
    "org.igniterealtime.smack:smack-sasl-javax:4.5.0-rc1",
    "org.igniterealtime.smack:smack-streammanagement:4.5.0-rc1",
    "org.igniterealtime.smack:smack-tcp:4.5.0-rc1",
    "org.igniterealtime.smack:smack-xmlparser:4.5.0-rc1",
    "org.igniterealtime.smack:smack-xmlparser-stax:4.5.0-rc1",
    "org.jxmpp:jxmpp-core:1.1.0",
    "org.jxmpp:jxmpp-jid:1.1.0",
    "org.jxmpp:jxmpp-util-cache:1.1.0",
    "org.minidns:minidns-core:1.1.1",
    "org.igniterealtime:rest-api-client:1.1.5",
    "com.sun.xml.bind:jaxb-core:2.3.0.1",
    "com.sun.xml.bind:jaxb-impl:2.3.1",
    "javax.activation:activation:1.1.1",
    "javax.annotation:javax.annotation-api:1.2",
    "javax.validation:validation-api:1.1.0.Final",
    "javax.ws.rs:javax.ws.rs-api:2.0.1",
    "javax.xml.bind:jaxb-api:2.3.1",
    "org.eclipse.persistence:org.eclipse.persistence.asm:2.6.0",
    "org.eclipse.persistence:org.eclipse.persistence.core:2.6.0",
    "org.eclipse.persistence:org.eclipse.persistence.moxy:2.6.0",
    "org.glassfish.hk2.external:aopalliance-repackaged:2.5.0-b05",
    "org.glassfish.hk2.external:javax.inject:2.5.0-b05",
    "org.glassfish.hk2:hk2-api:2.5.0-b05",
    "org.glassfish.hk2:hk2-locator:2.5.0-b05",
    "org.glassfish.hk2:hk2-utils:2.5.0-b05",
    "org.glassfish.hk2:osgi-resource-locator:1.0.1",
    "org.glassfish.jersey.bundles.repackaged:jersey-guava:2.24.1",
    "org.glassfish.jersey.core:jersey-client:2.24.1",
    "org.glassfish.jersey.core:jersey-common:2.24.1",
    "org.glassfish.jersey.ext:jersey-entity-filtering:2.24.1",
    "org.glassfish.jersey.media:jersey-media-jaxb:2.24.1",
    "org.glassfish.jersey.media:jersey-media-moxy:2.24.1",
    "org.glassfish:javax.json:1.0.4",
    "org.javassist:javassist:3.20.0-GA",
    "org.slf4j:slf4j-api:1.8.0-beta2",
];
/// Smack 3.2, which has no dependencies.
const SMACK_3_2: &[&str] = &[
    "org.igniterealtime.smack:smack:3.2.1",
    "org.igniterealtime.smack:smackx:3.2.1",
];
/// Smack 4.1 and its dependencies.
const SMACK_4_1: &[&str] = &[
    "org.igniterealtime.smack:smack-core:4.1.9",
    "org.igniterealtime.smack:smack-extensions:4.1.9",
    "org.igniterealtime.smack:smack-im:4.1.9",
    "org.igniterealtime.smack:smack-java7:4.1.9",
    "org.igniterealtime.smack:smack-resolver-javax:4.1.9",
    "org.igniterealtime.smack:smack-sasl-javax:4.1.9",
    "org.igniterealtime.smack:smack-tcp:4.1.9",
    "org.jxmpp:jxmpp-core:0.4.2",
    "org.jxmpp:jxmpp-util-cache:0.4.2",
    "xpp3:xpp3:1.1.4c",
];
/// Smack 4.2 and its dependencies. Archive support is in `smack-experimental`.
const SMACK_4_2: &[&str] = &[
    "org.igniterealtime.smack:smack-core:4.2.4",
    "org.igniterealtime.smack:smack-experimental:4.2.4",
    "org.igniterealtime.smack:smack-extensions:4.2.4",
    "org.igniterealtime.smack:smack-im:4.2.4",
    "org.igniterealtime.smack:smack-java7:4.2.4",
    "org.igniterealtime.smack:smack-resolver-javax:4.2.4",
    "org.igniterealtime.smack:smack-sasl-javax:4.2.4",
    "org.igniterealtime.smack:smack-tcp:4.2.4",
    "org.jxmpp:jxmpp-core:0.6.0",
    "org.jxmpp:jxmpp-jid:0.6.0",
    "org.jxmpp:jxmpp-util-cache:0.6.0",
    "xpp3:xpp3:1.1.4c",
];
/// The Maven goal that downloads artifacts into a directory.
const MAVEN_COPY: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy";

/// Downloads each class path into the `lib` subdirectory of its directory under `tools`.
pub(super) fn install(tools: &Path) -> Result<()> {
    for (name, artifacts) in CLASS_PATHS {
        let directory = tools.join(name);
        install_once(&directory, artifacts, || {
            fs::write(directory.join("pom.xml"), maven_project(artifacts))?;
            let mut maven = Command::new("mvn");
            maven.args(["--batch-mode", "--quiet", MAVEN_COPY]);
            command::output(maven.current_dir(&directory)).map(drop)
        })?;
    }
    Ok(())
}

/// Renders a POM that lists the artifacts for [`MAVEN_COPY`], which would otherwise need one Maven run per artifact.
fn maven_project(artifacts: &[&str]) -> String {
    let items = artifacts.iter().map(|library| {
        let parts = ["groupId", "artifactId", "version"].into_iter().zip(library.split(':'));
        let parts: Vec<String> = parts.map(|(name, value)| format!("<{name}>{value}</{name}>")).collect();
        format!("<artifactItem>{}</artifactItem>", parts.concat())
    });
    format!(
        "<project><modelVersion>4.0.0</modelVersion>\
         <groupId>hearth</groupId><artifactId>tools</artifactId><version>1</version>\
         <build><plugins><plugin><artifactId>maven-dependency-plugin</artifactId><configuration>\
         <outputDirectory>lib</outputDirectory><artifactItems>{}</artifactItems>\
         </configuration></plugin></plugins></build></project>",
        items.collect::<Vec<_>>().concat()
    )
}
