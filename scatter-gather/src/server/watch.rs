//! Reloads the file of definitions when it changes.
//!
//! The file is read every second. This works for every way to replace a file: writing, renaming, or switching a symbolic link,
//! as Kubernetes does. If one definition is rejected, the file changes nothing. The failure appears in the log, in a metric,
//! and in the field `reason` of the container's status.

use super::fanouts_file::load;
use crate::root::Root;
use quorate_core::runtime::ClusterInfo;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The interval at which the file is read.
const READ_EVERY: Duration = Duration::from_secs(1);

/// Reloads the file until `status` has no receiver. `text` is the text of the applied file.
pub(super) async fn watch(
    root: Arc<Root>,
    path: PathBuf,
    text: String,
    status: watch::Sender<ClusterInfo>,
) {
    let mut text = Some(text);
    let mut last_problem = String::new();
    loop {
        tokio::select! {
            () = status.closed() => return,
            () = tokio::time::sleep(READ_EVERY) => {}
        }
        let reading = path.clone();
        let applied = match tokio::task::spawn_blocking(move || load(&reading)).await {
            Err(_) => continue,
            Ok(Ok(loaded)) if text.as_ref() == Some(&loaded.text) => continue,
            Ok(Ok(loaded)) => {
                let applied = root.put_file(&loaded.fanouts);
                // A rejected file is retried, because the cause may be a fan-out that the API deletes later.
                text = applied.is_ok().then_some(loaded.text);
                applied
            }
            Ok(Err(error)) => {
                // The next good file is applied, even if it is the previous one.
                text = None;
                Err(error)
            }
        };
        let problem = applied.err().unwrap_or_default();
        if problem == last_problem && !problem.is_empty() {
            continue;
        }
        let reason = if problem.is_empty() {
            tracing::info!(file = %path.display(), "applied new definitions");
            String::new()
        } else {
            tracing::error!(file = %path.display(), "the new definitions were rejected; the previous ones stay: {problem}");
            metrics::counter!("quorate_scatter_definitions_refused_total").increment(1);
            format!("the previous definitions are used: {problem}")
        };
        status.send_modify(|status| status.reason = reason);
        last_problem = problem;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::AdmissionCaps;
    use crate::root::{Fanout, Origin};
    use crate::server::fanouts_file::parse;
    use quorate_core::types::Name;
    use serde_json::{Value, json};

    /// A definition that cannot be applied is reported until the file changes again.
    #[tokio::test]
    async fn a_problem_is_reported_until_the_file_changes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("fanouts.json");
        let write = |version: u32| {
            let shards = r#"[{"id":"0","replicas":["http://127.0.0.1:1"]}]"#;
            let text =
                format!(r#"{{"a":{{"version":{version},"shards":{shards},"merge":"first"}}}}"#);
            std::fs::write(&path, text).unwrap();
        };
        write(2);
        let root = Root::new(AdmissionCaps::default());
        let loaded = load(&path).unwrap();
        root.put_file(&loaded.fanouts).unwrap();
        let (status, mut seen) = watch::channel(ClusterInfo::default());
        tokio::spawn(watch(root, path.clone(), loaded.text, status));
        write(1);
        seen.changed().await.unwrap();
        assert!(seen.borrow_and_update().reason.contains("version: 1"));
        let changed = tokio::time::timeout(READ_EVERY * 3, seen.changed()).await;
        assert!(changed.is_err(), "{:?}", seen.borrow().reason);
        write(3);
        seen.changed().await.unwrap();
        assert_eq!(seen.borrow().reason, "");
    }

    /// An empty TOML file is valid, so it ends the problem of a malformed one.
    #[tokio::test(start_paused = true)]
    async fn an_empty_file_is_applied_after_a_malformed_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("fanouts.toml");
        std::fs::write(&path, "[").unwrap();
        let root = Root::new(AdmissionCaps::default());
        let (status, mut seen) = watch::channel(ClusterInfo::default());
        tokio::spawn(watch(root, path.clone(), "# None.".to_owned(), status));
        seen.changed().await.unwrap();
        assert_ne!(seen.borrow_and_update().reason, "");
        std::fs::write(&path, "").unwrap();
        let changed = tokio::time::timeout(READ_EVERY * 3, seen.changed()).await;
        changed.unwrap().unwrap();
        assert_eq!(seen.borrow().reason, "");
    }

    /// Proves that a rejected file is applied without a change when the fan-out that had its route is deleted.
    #[tokio::test(start_paused = true)]
    async fn a_rejected_file_is_applied_when_its_route_is_free() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("fanouts.json");
        let shards = json!([{"id": "0", "replicas": ["http://127.0.0.1:1"]}]);
        let spec = json!({"shards": shards, "merge": "first", "routes": [{"path": "/a"}]});
        std::fs::write(&path, json!({"file": spec}).to_string()).unwrap();
        let root = Root::new(AdmissionCaps::default());
        let (other, spec) = (Name::new("api").unwrap(), serde_json::from_value(spec));
        root.put(&other, spec.unwrap(), Origin::Api).unwrap();
        let (status, mut seen) = watch::channel(ClusterInfo::default());
        tokio::spawn(watch(Arc::clone(&root), path, "{}".to_owned(), status));
        seen.changed().await.unwrap();
        assert!(seen.borrow_and_update().reason.contains("routes"));
        root.delete(&other, Origin::Api).unwrap();
        let changed = tokio::time::timeout(READ_EVERY * 3, seen.changed()).await;
        changed.unwrap().unwrap();
        assert_eq!(seen.borrow().reason, "");
        assert_eq!(root.fanouts()[0].name().as_str(), "file");
    }

    /// A file is applied as a whole or not at all, so a route can move from one fan-out to another.
    #[tokio::test]
    async fn a_file_is_applied_atomically() {
        let root = Root::new(AdmissionCaps::default());
        let apply = |routes: &[(&str, &str)]| {
            let definitions = routes.iter().map(|(name, path)| {
                let shards = json!([{"id": "0", "replicas": ["http://127.0.0.1:1"]}]);
                let spec = json!({"shards": shards, "merge": "first", "routes": [{"path": path}]});
                (*name, spec)
            });
            let text = definitions.collect::<Value>().to_string();
            root.put_file(&parse(&text, false).unwrap())
        };
        let state = || {
            let line = |f: &Arc<Fanout>| {
                format!("{} v{} {}", f.name(), f.version(), f.spec().routes[0].path)
            };
            root.fanouts().iter().map(line).collect::<Vec<_>>()
        };
        apply(&[("a", "/a"), ("b", "/b"), ("c", "/c"), ("d", "/d")]).unwrap();
        let before = state();
        let problem = apply(&[("a", "/new"), ("b", "/c"), ("c", "/c")]).unwrap_err();
        assert!(problem.starts_with("b: routes"), "{problem}");
        assert_eq!(state(), before);
        apply(&[("a", "/b"), ("b", "/a"), ("c", "/c")]).unwrap();
        assert_eq!(state(), ["a v2 /b", "b v2 /a", "c v1 /c"]);
    }
}
