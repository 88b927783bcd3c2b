#!/bin/sh
# Prepares a StatefulSet that the chart of 0.9.0 has made for this chart, with kubectl's present context. No pod stops.
#
# It takes the number of nodes out of all that tools remember: Helm's revisions, kubectl's last applied manifest, and the
# owners of fields. Then no upgrade, rollback or apply changes it. It also gives the StatefulSet the selector of
# templates/nodes.yaml, which needs a new object.
set -eu
umask 077

refuse() { echo "migrate: $*" >&2; exit 1; }
case $#:${3:-} in
    2: | 3:--without-guards) namespace=$1 name=$2 ;;
    *) refuse "usage: migrate.sh NAMESPACE STATEFULSET [--without-guards]" ;;
esac
kube() { kubectl --namespace="$namespace" "$@"; }
live() { jq -r "$@" "$work/live"; }

expressions='[{"key": "app.kubernetes.io/component", "operator": "Exists"}]'
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM

kube get statefulset "$name" --output=json --show-managed-fields >"$work/live"
if live -e .spec.selector.matchExpressions >/dev/null; then
    echo "$name needs no migration"
    exit
fi
live -e '.status | .observedGeneration != null and (.updatedReplicas // 0) == .replicas' >/dev/null ||
    refuse "a rollout of $name has not ended: wait for it, or undo it"
[ $# = 3 ] || kubectl get validatingadmissionpolicybinding "majority.$name.$namespace" >/dev/null ||
    refuse "no admission policy would guard the next rollout: apply the new chart first, which creates the policies" \
        "although the StatefulSet is refused. With guards.enabled=false, add --without-guards"

release=$(live '.metadata.annotations["meta.helm.sh/release-name"] // empty')
if [ -n "$release" ]; then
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
fi

kube get statefulset "$name" --output=json --show-managed-fields >"$work/live"
# shellcheck disable=SC2016 # variables of jq
live --argjson expressions "$expressions" '"kubectl.kubernetes.io/last-applied-configuration" as $applied |
    del(.status) | .metadata |= {name, namespace, labels, annotations, ownerReferences} |
    .spec.selector.matchExpressions = $expressions |
    if .metadata.annotations[$applied] then .metadata.annotations[$applied] |= (fromjson | del(.spec.replicas) | tojson)
    else . end' >"$work/new"
live '{metadata: {managedFields: [.metadata.managedFields[]? | del(.fieldsV1["f:spec"]["f:replicas"])]}}' >"$work/patch"
# With the version that was read, so that a step of the autoscaler is not lost.
live '{propagationPolicy: "Orphan", preconditions: {resourceVersion: .metadata.resourceVersion}}' >"$work/options"

path=/apis/apps/v1/namespaces/$namespace/statefulsets
trap 'echo "migrate: if $name is gone, run: kubectl create --raw $path -f $work/new. Else run this again" >&2' EXIT
kube delete --raw="$path/$name" --filename="$work/options" >/dev/null
kube wait "statefulset/$name" --for=delete --timeout=5m >/dev/null
# Without --raw, kubectl writes the number into the last applied manifest again.
kube create --raw="$path" --filename="$work/new" >/dev/null
trap 'rm -rf "$work"' EXIT
# Else a server-side apply would conflict with kubectl in every field.
kube patch statefulset "$name" --type=merge --patch-file="$work/patch"
echo "$name is migrated: upgrade or apply again"
