//! Renders the overlays with `kubectl kustomize`.

use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// Whether kubectl is installed. Prints a note if it is not.
pub(crate) fn has_kubectl() -> bool {
    let is_installed = Command::new("kubectl").arg("help").output().is_ok();
    if !is_installed {
        assert!(std::env::var_os("CI").is_none(), "kubectl is missing");
        eprintln!(
            "not checked: kubectl is missing (apt-get install kubernetes-client, or see docs/kustomize.md)"
        );
    }
    is_installed
}

/// Returns every overlay with its objects, or none without kubectl.
pub(crate) fn overlays() -> Vec<(String, Vec<Value>)> {
    if !has_kubectl() {
        return Vec::new();
    }
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("kubernetes/overlays");
    let mut overlays: Vec<_> = std::fs::read_dir(&dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_dir())
        .collect();
    overlays.sort();
    assert!(overlays.len() >= 8, "{} has no overlays", dir.display());
    overlays
        .iter()
        .map(|path| {
            (
                path.file_name().unwrap().to_string_lossy().into_owned(),
                render(path),
            )
        })
        .collect()
}

/// Returns the objects of one overlay.
pub(crate) fn render(dir: &Path) -> Vec<Value> {
    let output = Command::new("kubectl")
        .arg("kustomize")
        .arg(dir)
        .output()
        .expect("it was there before the first overlay");
    assert!(
        output.status.success(),
        "{}: {}",
        dir.display(),
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout)
        .unwrap()
        .split("\n---\n")
        .map(|document| serde_saphyr::from_str(document).unwrap())
        .collect()
}

/// Returns the API version and kind, such as `apps/v1 StatefulSet`.
pub(crate) fn kind(object: &Value) -> String {
    let text = |key: &str| object[key].as_str().unwrap().to_owned();
    format!("{} {}", text("apiVersion"), text("kind"))
}

/// Returns the kind and name, such as `StatefulSet quorate-work-queue`.
pub(crate) fn title(object: &Value) -> String {
    let name = object["metadata"]["name"].as_str().unwrap_or("nameless");
    format!("{} {name}", object["kind"].as_str().unwrap_or("kindless"))
}
