//! What only the store of Kubernetes has: permissions, and Leases that are shared with client-go.

use quorate_core::store::{Claim, LeaseStore, Record};
use quorate_core::types::Name;
use quorate_core::{Code, Error};
use quorate_store_kubernetes::KubernetesStore;
use quorate_store_tests::Server as _;
use quorate_store_tests::kubernetes::{ADMIN, GUESTS, Kubernetes};

fn store_of(server: &Kubernetes, user: &str, url: &str) -> KubernetesStore {
    let kubeconfig = server.kubeconfig(user, server.port());
    KubernetesStore::open(url)
        .unwrap()
        .with_kubeconfig(kubeconfig)
}

/// Makes each request of a candidate, and returns the first error.
async fn use_lease(store: &KubernetesStore, name: &str) -> Result<(), Error> {
    let name = Name::new(name).unwrap();
    let record = Record {
        claim: Claim::Unknown { ttl_ms: 1000 },
        ..Record::default()
    };
    store.ping().await?;
    assert_eq!(store.get(&name).await?, None);
    let created = store.swap(&name, None, &record).await?.unwrap();
    assert_eq!(store.swap(&name, None, &record).await?, None);
    let renewed = store.swap(&name, Some(&created), &record).await?.unwrap();
    assert_ne!(renewed.version, created.version);
    store.watch(&name).await.map(drop)
}

#[track_caller]
fn assert_error<T: std::fmt::Debug>(result: Result<T, Error>, code: Code, parts: &[&str]) {
    let error = result.unwrap_err();
    assert_eq!(error.code, code, "{error}");
    assert!(parts.iter().all(|it| error.detail.contains(it)), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_minimal_role_is_enough_and_errors_name_what_is_missing() {
    let Some(mut server) = Kubernetes::new().await else {
        return;
    };
    let verbs = ["get", "watch", "create", "update"];
    let [minimal, others @ ..] = GUESTS;
    server.grant(minimal, &verbs.join(","), Some("mine")).await;
    let store = store_of(&server, minimal, "kubernetes");
    use_lease(&store, "mine").await.unwrap();
    assert_error(
        use_lease(&store, "yours").await,
        Code::Forbidden,
        &["`get`", "yours"],
    );
    assert_error(store.list("", None, 10).await, Code::Forbidden, &["`list`"]);
    assert_error(
        use_lease(&store, "a_b").await,
        Code::InvalidArgument,
        &["a_b", "rename"],
    );

    for (user, missing) in others.into_iter().zip(verbs) {
        let granted: Vec<_> = verbs.into_iter().filter(|it| *it != missing).collect();
        server.grant(user, &granted.join(","), Some(user)).await;
        let result = use_lease(&store_of(&server, user, "kubernetes"), user).await;
        let parts = [
            &format!("`{missing}`"),
            "leases.coordination.k8s.io",
            user,
            "namespace default",
            "Role",
        ];
        assert_error(result, Code::Forbidden, &parts);
    }

    let stranger = store_of(&server, "stranger", "kubernetes");
    assert_error(stranger.ping().await, Code::Unauthenticated, &["token"]);
    let elsewhere = store_of(&server, ADMIN, "kubernetes://absent");
    assert_error(
        use_lease(&elsewhere, "a").await,
        Code::InvalidArgument,
        &["create the namespace absent"],
    );
    let unconfigured = KubernetesStore::open("kubernetes")
        .unwrap()
        .with_kubeconfig("/nonexistent");
    assert_error(
        unconfigured.ping().await,
        Code::InvalidArgument,
        &["kubeconfig"],
    );

    // Right after an outage, a rejection may come from a server that is still starting.
    server.kill().await;
    let starting = async {
        // Each failure restarts the time of grace, however long the start takes.
        loop {
            let error = use_lease(&store, "yours").await.unwrap_err();
            assert_eq!(error.code, Code::NoQuorum, "{error}");
            if error.detail.contains("`get`") {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    };
    assert_error(store.ping().await, Code::NoQuorum, &["API server"]);
    tokio::join!(server.start(), starting);
}
