//! A minimal kubelet substitute that runs a pod as a container, honoring its environment, security context, volumes and
//! probes.

use std::fs;
use std::net::{IpAddr, SocketAddr};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use crate::podman::Machine;

/// Variables that Kubernetes injects for a Service named `hearth` unless the pod disables service links.
const SERVICE_LINKS: [&str; 3] = [
    "HEARTH_SERVICE_HOST=10.96.0.7",
    "HEARTH_PORT=tcp://10.96.0.7:5222",
    "HEARTH_PORT_5222_TCP_PORT=5222",
];

/// A pod that runs as a container of the same name.
pub(crate) struct Pod {
    object: Value,
    ip: IpAddr,
}

impl Pod {
    /// Waits until Kubernetes has created the pod, and starts it.
    pub(crate) fn start(machine: &Machine, name: &str) -> Result<Self> {
        let object: Value = serde_json::from_str(&machine.wait_for(&format!("kubectl get pod {name} --output json"))?)?;
        let spec = &object["spec"];
        let container = &object["spec"]["containers"][0];
        let user = &spec["securityContext"];
        let limits = &container["securityContext"];
        ensure!(limits["allowPrivilegeEscalation"] == false && container["command"].is_null());
        let mut options = vec![
            format!("--name={name} --hostname={name} --network=pods --no-healthcheck --image-volume=ignore"),
            format!("--user={}:{}", user["runAsUser"], user["runAsGroup"]),
            format!(
                "--read-only={} --read-only-tmpfs=false",
                limits["readOnlyRootFilesystem"]
            ),
            format!(
                "--cap-drop={} --security-opt=no-new-privileges",
                limits["capabilities"]["drop"][0]
            ),
            format!("--stop-timeout={}", spec["terminationGracePeriodSeconds"]),
        ];
        for mount in items(&container["volumeMounts"]) {
            let directory = volume(machine, spec, &mount["name"])?;
            options.push(format!("--volume={directory}:{}", mount["mountPath"]));
        }
        fs::write(machine.path("pod.env"), environment(machine, &object)?)?;
        let options = options.join(" ");
        let image = &container["image"];
        machine.sh(&format!("podman run --detach --env-file=pod.env {options} {image}"))?;
        let ip = machine.sh(&format!(
            "podman inspect --format {{{{.NetworkSettings.Networks.pods.IPAddress}}}} {name}"
        ))?;
        let ip = ip.trim().parse()?;
        Ok(Self { object, ip })
    }

    /// Waits until all three probes succeed.
    pub(crate) fn wait_until_ready(&self, machine: &Machine) -> Result<()> {
        for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
            let request = &self.object["spec"]["containers"][0][probe]["httpGet"];
            let address = self.address(&request["port"])?;
            let path = text(&request["path"]);
            machine.wait_for(&format!("curl --silent --show-error --fail http://{address}{path}"))?;
        }
        Ok(())
    }

    /// Returns the socket address of the named container port.
    pub(crate) fn address(&self, name: &Value) -> Result<SocketAddr> {
        let mut ports = items(&self.object["spec"]["containers"][0]["ports"]);
        let port = ports.find(|port| port["name"] == *name);
        let port = port.and_then(|port| port["containerPort"].as_u64());
        Ok((self.ip, port.with_context(|| format!("no port {name}"))?.try_into()?).into())
    }

    pub(crate) fn label(&self, name: &str) -> &Value {
        &self.object["metadata"]["labels"][name]
    }
}

/// Resolves the container's environment variables into env file format.
fn environment(machine: &Machine, pod: &Value) -> Result<String> {
    let mut variables: Vec<(&str, String)> = Vec::new();
    for variable in items(&pod["spec"]["containers"][0]["env"]) {
        let field = &variable["valueFrom"]["fieldRef"];
        let secret = &variable["valueFrom"]["secretKeyRef"];
        let value = if field.is_object() {
            let path = format!("/{}", text(&field["fieldPath"]).replace('.', "/"));
            text(pod.pointer(&path).context(path.clone())?).to_owned()
        } else if secret.is_object() {
            read_secret(machine, &secret["name"], text(&secret["key"]))?
        } else {
            let expand = |text: String, (name, value): &(&str, String)| text.replace(&format!("$({name})"), value);
            variables.iter().fold(text(&variable["value"]).to_owned(), expand)
        };
        variables.push((text(&variable["name"]), value));
    }
    let lines = variables.iter().map(|(name, value)| format!("{name}={value}"));
    Ok(lines
        .chain(SERVICE_LINKS.map(String::from))
        .collect::<Vec<_>>()
        .join("\n"))
}

/// Creates a volume's directory, owned by root and the pod's `fsGroup`.
fn volume(machine: &Machine, spec: &Value, name: &Value) -> Result<String> {
    let volume = items(&spec["volumes"]).find(|volume| volume["name"] == *name);
    let volume = volume.with_context(|| format!("no volume {name}"))?;
    let directory = machine.sh("mktemp --directory --tmpdir=$PWD")?.trim().to_owned();
    let mode = if volume["emptyDir"].is_object() {
        "chmod 2777 .".to_owned()
    } else if let Some(mode) = volume["secret"]["defaultMode"].as_u64() {
        for key in ["tls.crt", "tls.key"] {
            let contents = read_secret(machine, &volume["secret"]["secretName"], key)?;
            fs::write(format!("{directory}/{key}"), contents)?;
        }
        format!("chmod 755 .; chmod {mode:o} *")
    } else {
        bail!("unsupported volume type: {volume}")
    };
    let group = &spec["securityContext"]["fsGroup"];
    machine.sh(&format!("cd {directory}; chgrp -R {group} .; {mode}"))?;
    Ok(directory)
}

fn read_secret(machine: &Machine, name: &Value, key: &str) -> Result<String> {
    let template = format!("{{{{index .data \"{key}\" | base64decode}}}}");
    machine.sh(&format!("kubectl get secret {name} --output go-template='{template}'"))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
