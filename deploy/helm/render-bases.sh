#!/usr/bin/env bash
# render-bases.sh [--check]: writes the manifests of deploy/kubernetes that the chart defines. With --check, it only compares them.
# The files kustomization.yaml are written by hand.
set -euo pipefail
cd "$(dirname "$0")"
check=${1:-} stale=

# render DIR FILE TEMPLATE: writes DIR/FILE with the values in the array `values`.
render() {
    local file=../kubernetes/$1/$2 text
    text=$(helm template quorate quorate --namespace quorate --kube-version 1.34.0 --show-only "templates/$3" "${values[@]}")
    if [ "$2" = settings.env ]; then
        text=$(sed -nE 's/^  (QUORATE_\w+): "(.*)"$/\1=\2/p' <<< "$text")
    else
        # An overlay sets the namespace and the tags, and kustomize restarts the pods after a change of the settings.
        # It would also take a name in a Role for that of the ConfigMap, and append its hash.
        text=$(sed -E -e '/resourceNames:/,+1d' -e '1{/^---$/d}' -e '/^(# Source:|$)/d' -e '/^ *(namespace|imagePullPolicy|quorate.dev\/settings):/d' \
            -e '/app.kubernetes.io\/instance:/d' -e 's/^( *image: [^:]+):.*/\1/' <<< "$text")
    fi
    text="# Generated from the chart by deploy/helm/render-bases.sh."$'\n'$text
    if [ -z "$check" ]; then
        echo "$text" > "$file"
    elif [ "$text" != "$(< "$file")" ]; then
        stale+=" $1/$2"
    fi
}

# The members of these clusters change only on request, because scripts that run `cluster add` and `remove` must keep working.
for pattern in work-queue:workQueue:4Gi leader-election:leaderElection:2Gi; do
    IFS=: read -r name key size <<< "$pattern"
    values=(--set workQueue.enabled=false --set "$key.enabled=true,$key.image=quorate/$name,$key.storage.size=$size"
        --set "$key.changeMembersAutomatically=false")
    render "base/$name" settings.env replicas/settings.yaml
    render "base/$name" disruption.yaml disruption.yaml
    for file in statefulset services network access; do render "base/$name" $file.yaml replicas/$file.yaml; done
done

values=(--set workQueue.enabled=false,scatterGather.enabled=true,scatterGather.replicas=null,scatterGather.fanouts.unused=true)
render base/scatter-gather settings.env roots/settings.yaml
render base/scatter-gather disruption.yaml disruption.yaml
for file in deployment service network access; do render base/scatter-gather $file.yaml roots/$file.yaml; done

workers() {
    values=(--set-json 'workers=[{"name": "workers", "queue": "jobs", "slots": 2, "image": "example/worker", "command": ["/worker"],
        "hasQuorate": true, "autoscaling": '"$1"'}]')
}
workers '{"by": "cpu"}'
render base/workers settings.env workers/settings.yaml
render base/workers deployment.yaml workers/deployment.yaml
render overlays/workers-hpa autoscaler.yaml workers/autoscaler.yaml
workers '{"by": "keda", "min": 0, "max": 50}'
render overlays/workers-keda scaled-object.yaml workers/autoscaler.yaml

[ -z "$stale" ] || { echo "these files differ from the chart; run deploy/helm/render-bases.sh:$stale" >&2; exit 1; }
