use i18n::Text;
use serde::{Deserialize, Serialize};

use super::*;

#[derive(Serialize, Deserialize)]
struct Add(u32, u32);

impl Request for Add {
    const NAME: &'static str = "test.add";
    type Response = u32;
}

#[derive(Serialize, Deserialize)]
struct UnregisteredRequest;

impl Request for UnregisteredRequest {
    const NAME: &'static str = "test.unregistered";
    type Response = ();
}

async fn run_standalone<T: Request>(
    endpoint: &Endpoint,
    targets: Targets,
    request: T,
) -> Vec<(NodeId, Result<T::Response, RpcError>)> {
    endpoint
        .call(None, NodeId(5), targets, &request, Duration::from_secs(1))
        .await
}

#[tokio::test]
async fn standalone_node_handles_requests_locally() {
    time::pause();
    let endpoint = Endpoint {
        handlers: Handlers::default(),
        runtime: Handle::current(),
    };
    endpoint.handlers.register(|from, Add(a, b): Add| async move {
        assert_eq!(from, 5);
        match b {
            0 => Err(Text::untranslated("nothing to add")),
            1 => std::future::pending().await,
            2 => panic!("on purpose"),
            _ => Ok(a + b),
        }
    });
    let me = NodeId(5);
    let failed = |reason: Text| Err(RpcError::Failed(reason));
    assert_eq!(run_standalone(&endpoint, Targets::All, Add(4, 5)).await, [(me, Ok(9))]);
    assert_eq!(run_standalone(&endpoint, Targets::Others, Add(4, 5)).await, []);
    assert_eq!(
        run_standalone(&endpoint, Targets::All, Add(4, 0)).await,
        [(me, failed(Text::untranslated("nothing to add")))]
    );
    assert_eq!(
        run_standalone(&endpoint, Targets::All, Add(4, 1)).await,
        [(me, Err(RpcError::Timeout))]
    );
    assert_eq!(
        run_standalone(&endpoint, Targets::All, Add(4, 2)).await,
        [(me, failed(text!("request handler panicked")))]
    );
    let both = Targets::Nodes(vec![NodeId(6), me]);
    let gone = (NodeId(6), Err(RpcError::Gone));
    assert_eq!(run_standalone(&endpoint, both, Add(4, 5)).await, [(me, Ok(9)), gone]);
    assert_eq!(
        run_standalone(&endpoint, Targets::All, UnregisteredRequest).await,
        [(me, Err(RpcError::UnsupportedRequest))]
    );
}
