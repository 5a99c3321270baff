//! Tests the Helm chart by running the commands in `kubernetes.md` against a real API server and controllers.
//!
//! There is no kubelet. Instead, `pod` runs each pod that Kubernetes creates as a container.

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use testkit::sm_client::SmClient;
use tests::support::markdown::repository;

use crate::container_clients::{add_accounts, expect_delivery, go_online, list, resume_at, wait_for_three_nodes};
use crate::pod::Pod;
use crate::podman::{DOMAIN, Guide, Machine, PUBLIC};
use crate::support::block_on;

const CHART: &str = "docker/helm/hearth";
/// Chart values that have no default.
const REQUIRED: &str = "--set domain=example.org,existingSecret=hearth,image.repository=localhost/hearth";
/// Shell variables that the guide expects the reader to set.
const VARIABLES: &str = "REGISTRY=localhost DATABASE_URL='postgres://hearth:secret@postgres/hearth?sslmode=disable'";

#[test]
fn chart_cluster_survives_crash_and_upgrade() -> Result<()> {
    Machine::run(|machine| {
        let mut guide = Guide::load("kubernetes.md")?;
        start_kubernetes(machine)?;
        check_values(machine)?;
        machine.sh(&format!("{VARIABLES}\n{}", guide.next("helm install")?))?;
        let mut pods = start_pods(machine)?;
        check_first_administrator(machine, &mut guide)?;
        check_references(machine, &pods[0])?;
        crash(machine, &mut pods)?;
        block_on(upgrade(machine, &mut guide, &mut pods))?;
        machine.sh(&guide.next("helm uninstall")?)?;
        let leftovers = machine.sh("kubectl get statefulsets,services,pdb --selector app.kubernetes.io/name=hearth")?;
        ensure!(leftovers.is_empty(), "{leftovers}");
        guide.finish()
    })
}

fn start_kubernetes(machine: &mut Machine) -> Result<()> {
    machine.sh(&format!(
        "ln -s {:?} docker
         podman load --input *.image.tar
         podman network create pods
         openssl genrsa -out accounts.key 2048
         echo secret,operator,1,system:masters > tokens.csv
         kubectl config set-cluster test --server https://127.0.0.1:6443 --insecure-skip-tls-verify
         kubectl config set-credentials operator --token secret
         kubectl config set-context test --cluster test --user operator
         kubectl config use-context test",
        repository("docker")
    ))?;
    machine.spawn("etcd", "exec etcd")?;
    let api_server = format!(
        "exec kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {PUBLIC} --cert-dir certificates \
         --token-auth-file tokens.csv --authorization-mode RBAC --service-cluster-ip-range 10.96.0.0/24 \
         --service-account-issuer test --service-account-key-file accounts.key \
         --service-account-signing-key-file accounts.key"
    );
    machine.spawn("api-server", &api_server)?;
    machine.wait_for("kubectl get --raw /readyz")?;
    machine.spawn(
        "controllers",
        "exec kube-controller-manager --kubeconfig .kube/config --secure-port 0 --leader-elect=false \
         --controllers statefulset,serviceaccount,disruption",
    )?;
    let restrict = "kubectl label namespace default pod-security.kubernetes.io/enforce=restricted";
    machine.wait_for(restrict).map(drop)
}

/// Checks that invalid values are rejected, and that the API server accepts the manifests with every optional value
/// set.
fn check_values(machine: &Machine) -> Result<()> {
    machine.sh(&format!("helm lint --strict {CHART} {REQUIRED}"))?;
    for wrong in ["domain=", "existingSecret=", "replica=2", "service.type=Balancer"] {
        let rendered = machine.sh(&format!("helm template {CHART} {REQUIRED} --set {wrong}"));
        ensure!(rendered.is_err(), "{wrong} was accepted");
    }
    let examples = tests::support::markdown::blocks("kubernetes.md", "yaml")?;
    std::fs::write(machine.path("example.yaml"), examples.concat())?;
    std::fs::write(
        machine.path("number.yaml"),
        "env: { HEARTH_PROPERTIES__CONNECTIONS__MAX: 1000000 }",
    )?;
    let accepted = machine.sh(&format!(
        "helm template other {CHART} {REQUIRED} --values example.yaml --values number.yaml \
             --set acme.agreeToTerms=true,service.type=ClusterIP,service.annotations.a=b,image.pullSecrets[0]=registry \
             --set nodeSelector.disk=fast,tolerations[0].operator=Exists,envFrom[0].secretRef.name=more \
         | kubectl create --dry-run=server --validate=strict --output yaml --filename -"
    ))?;
    for words in [
        "\"1000000\"",
        "database-authority",
        "disk: fast",
        "targetPort: acme",
        "kind: NetworkPolicy",
    ] {
        ensure!(accepted.contains(words), "{words} is missing: {accepted}");
    }
    Ok(())
}

/// Starts all pods together, and starts the database only once they are waiting for it.
fn start_pods(machine: &Machine) -> Result<Vec<Pod>> {
    let pods = (0..3).map(|number| Pod::start(machine, &format!("hearth-{number}")));
    let pods = pods.collect::<Result<Vec<_>>>()?;
    machine.wait_for("podman logs hearth-2 2>&1 | grep 'waiting for the database'")?;
    ensure!(machine.sh("podman exec hearth-2 hearth health").is_err());
    machine.sh(
        "podman run --detach --name postgres --network pods --env POSTGRES_USER=hearth --env POSTGRES_PASSWORD=secret \
         $(podman images --format '{{.Repository}}:{{.Tag}}' postgres)",
    )?;
    pods.iter().try_for_each(|pod| pod.wait_until_ready(machine))?;
    wait_for_three_nodes(machine, "hearth-0", "member")?;
    Ok(pods)
}

/// Checks that the three nodes created exactly one administrator, with the password that the guide prints.
fn check_first_administrator(machine: &Machine, guide: &mut Guide) -> Result<()> {
    let administrators = list(machine, "hearth-1", "admin list")?;
    ensure!(administrators.len() == 1, "{administrators:?}");
    let printed = machine.sh(&guide.next("admin-password")?)?;
    let given = machine.sh("podman inspect --format '{{.Config.Env}}' hearth-0")?;
    let variable = format!("HEARTH_FIRST_ADMIN__PASSWORD={printed}");
    ensure!(!printed.is_empty() && given.contains(&variable), "{printed}");
    Ok(())
}

/// Checks that the Services and the disruption budget select the pods, and that every target port is open.
fn check_references(machine: &Machine, pod: &Pod) -> Result<()> {
    let services = machine.json("kubectl get services --selector app.kubernetes.io/name=hearth --output json")?;
    for service in services["items"].as_array().context("missing items")? {
        let selector = service["spec"]["selector"].as_object().context("missing selector")?;
        ensure!(selector.iter().all(|(label, value)| pod.label(label) == value));
        for port in service["spec"]["ports"].as_array().context("missing ports")? {
            std::net::TcpStream::connect(pod.address(&port["targetPort"])?).with_context(|| port.to_string())?;
        }
    }
    let budget = "test $(kubectl get pdb hearth --output jsonpath={.status.expectedPods}) = 3";
    machine.wait_for(budget).map(drop)
}

/// Crashes a pod and discards its files. The replacement must not leave a failed node in the node list.
fn crash(machine: &Machine, pods: &mut [Pod]) -> Result<()> {
    machine.sh("podman rm --force --time 0 --volumes hearth-1; kubectl delete pod hearth-1")?;
    pods[1] = Pod::start(machine, "hearth-1")?;
    pods[1].wait_until_ready(machine)?;
    wait_for_three_nodes(machine, "hearth-1", "member")
}

/// Performs a rolling upgrade that switches to a certificate from a Secret. A client resumes on the next pod at each
/// step.
async fn upgrade(machine: &Machine, guide: &mut Guide, pods: &mut [Pod]) -> Result<()> {
    let direct_tls = Value::from("xmpps-client");
    let https = Value::from("https");
    add_accounts(machine, "hearth-0")?;
    let mut romeo = SmClient::enable(go_online(pods[0].address(&direct_tls)?, "romeo", "orchard").await?).await;
    machine.sh(&format!(
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={DOMAIN} -addext subjectAltName=DNS:{DOMAIN} \
             -addext basicConstraints=CA:FALSE -keyout key.pem -out chain.pem"
    ))?;
    machine.sh(&guide.next("helm upgrade")?)?;
    // Delete the pods by hand, since the controller would wait for a kubelet to report each one ready.
    machine.wait_for("kubectl get controllerrevisions --output yaml | grep hearth-tls")?;
    machine.sh("kubectl delete pods --all")?;

    for number in 0..3 {
        let name = format!("hearth-{number}");
        let next = (number + 1) % 3;
        machine.sh(&format!("podman stop {name} > stop.log 2>&1 &"))?;
        romeo = resume_at(romeo, pods[next].address(&direct_tls)?).await?;
        machine.sh(&format!(
            "test $(podman wait {name}) = 0; podman rm --force --volumes {name}"
        ))?;
        pods[number] = Pod::start(machine, &name)?;
        pods[number].wait_until_ready(machine)?;
        let mut juliet = go_online(pods[number].address(&direct_tls)?, "juliet", &name).await?;
        expect_delivery(&mut juliet, &mut romeo, number.try_into()?).await?;
        let web = pods[number].address(&https)?;
        machine.sh(&format!(
            "curl --fail --cacert chain.pem --connect-to ::{web} https://{DOMAIN}/chat"
        ))?;
    }
    wait_for_three_nodes(machine, "hearth-0", "member")
}
