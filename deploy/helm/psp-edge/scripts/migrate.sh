#!/bin/sh
# Prepares a StatefulSet that the chart of 0.9.0 has made for this chart, with kubectl's present context. No pod stops.
#
# It takes the number of nodes out of all that tools remember: Helm's revisions, kubectl's last applied manifest, and the
# owners of fields. Then no upgrade, rollback or apply changes it. It also gives the StatefulSet the selector of
# templates/nodes.yaml, which needs a new object.
#
# Pause tools that sync the release (Argo CD, Flux) first: they would create the StatefulSet while it is gone.
# After an interruption, run this again. It resumes from the ConfigMap STATEFULSET-migration.
set -eu
umask 077

refuse() { echo "migrate: $*" >&2; exit 1; }
case $#:${3:-} in
    2: | 3:--without-guards) namespace=$1 name=$2 without_guards=${3:-} ;;
    *) refuse "usage: migrate.sh NAMESPACE STATEFULSET [--without-guards]. Pause tools that sync the release first" ;;
esac
kube() { kubectl --namespace="$namespace" "$@"; }
read_live() { kube get statefulset "$name" --output=json --show-managed-fields "$@" >"$work/live"; }
live() { jq -r "$@" "$work/live"; }
live_has() { [ -s "$work/live" ] && live -e "$@" >/dev/null; }

expressions='[{"key": "app.kubernetes.io/component", "operator": "Exists"}]'
path=/apis/apps/v1/namespaces/$namespace/statefulsets
saved=$name-migration
manager=psp-edge-migration
work=$(mktemp -d)
is_unfinished=
trap 'rm -rf "$work"; [ -z "$is_unfinished" ] || echo "migrate: the migration of $name has not ended: run this again" >&2' EXIT
trap 'exit 1' HUP INT TERM

check() {
    live_has '.status | .observedGeneration != null and (.updatedReplicas // 0) == .replicas' ||
        refuse "a rollout of $name has not ended. Wait for it, or run: kubectl -n $namespace rollout undo statefulset/$name"
    [ -n "$without_guards" ] || kubectl get validatingadmissionpolicybinding "majority.$name.$namespace" >/dev/null ||
        refuse "no admission policy would guard the next rollout: apply the new chart first, without force, which creates" \
            "the policies although the StatefulSet is refused. With guards.enabled=false or before Kubernetes 1.30, add --without-guards"
}

change_revisions() {
    release=$(live '.metadata.annotations["meta.helm.sh/release-name"] // empty')
    [ -n "$release" ] || return 0
    revisions=$(kube get secrets --selector="owner=helm,name=$release" --output=name)
    [ -n "$revisions" ] || refuse "no secret has a revision of the release $release. If Helm no longer manages it, run:" \
        "kubectl -n $namespace annotate statefulset $name meta.helm.sh/release-name-"
    for revision in $revisions; do
        kube get "$revision" --output=go-template='{{.data.release | base64decode | base64decode}}' >"$work/packed"
        gzip -d <"$work/packed" >"$work/release"
        jq -c --arg name "$name" --arg expressions "$expressions" '.manifest |= (split("\n---\n") | map(
            if contains("\nkind: StatefulSet\n") and contains("\n  name: \($name)\n") then
                sub("\n  replicas: [0-9]+"; "") |
                sub("\n  selector:\n    matchLabels:"; "\n  selector:\n    matchExpressions: \($expressions)\n    matchLabels:")
            else . end) | join("\n---\n"))' "$work/release" >"$work/changed"
        gzip <"$work/changed" | base64 | tr -d '\n' | jq -R '{stringData: {release: .}}' >"$work/patch"
        kube patch "$revision" --patch-file="$work/patch"
    done
}

save_and_delete() {
    kube delete configmap "$saved" --ignore-not-found >/dev/null
    read_live
    # With the expressions in the last applied manifest, a client-side apply of 0.9.0 tries to remove them and is refused.
    # shellcheck disable=SC2016 # variables of jq
    live --argjson expressions "$expressions" '{apiVersion, kind} as $empty |
        del(.status) | .metadata |= {name, namespace, labels, annotations, ownerReferences} |
        .spec.selector.matchExpressions = $expressions |
        .metadata.annotations["kubectl.kubernetes.io/last-applied-configuration"] |= (
            if . then fromjson else $empty end |
            del(.spec.replicas) | .spec.selector.matchExpressions = $expressions | tojson)' >"$work/new"
    live '{metadata: {managedFields: [.metadata.managedFields[]? | del(.fieldsV1["f:spec"]["f:replicas"])]}}' >"$work/owners"
    # With the version that was read, so that a step of the autoscaler is not lost.
    live '{propagationPolicy: "Orphan", preconditions: {resourceVersion: .metadata.resourceVersion}}' >"$work/options"
    is_unfinished=yes
    kube create configmap "$saved" --from-file="$work/new" --from-file="$work/owners" >/dev/null
    kube delete --raw="$path/$name" --filename="$work/options" >/dev/null
}

kube get configmap "$saved" --output=json --ignore-not-found >"$work/saved"
if [ -s "$work/saved" ]; then
    is_unfinished=yes
    jq -r .data.new "$work/saved" >"$work/new"
    jq -r .data.owners "$work/saved" >"$work/owners"
    read_live --ignore-not-found
else
    read_live
    if live_has .spec.selector.matchExpressions; then
        echo "$name needs no migration"
        exit
    fi
fi

if ! live_has .spec.selector.matchExpressions; then
    # What was saved is stale unless the deletion has begun.
    if [ ! -s "$work/saved" ] || live_has '.metadata.deletionTimestamp == null'; then
        check
        change_revisions
        save_and_delete
    fi
    kube wait "statefulset/$name" --for=delete --timeout=5m >/dev/null
    # Without --raw, kubectl writes the number into the last applied manifest again.
    kube create --raw="$path?fieldManager=$manager" --filename="$work/new" >"$work/live"
fi
# Else a server-side apply would conflict with this script in every field. An object of another tool keeps its owners.
if live_has "any(.metadata.managedFields[]?; .manager == \"$manager\")"; then
    kube patch statefulset "$name" --type=merge --patch-file="$work/owners"
fi
kube delete configmap "$saved" >/dev/null
is_unfinished=
echo "$name is migrated: upgrade or apply again"
