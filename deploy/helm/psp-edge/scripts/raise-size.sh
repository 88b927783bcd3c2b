# shellcheck shell=sh disable=SC2154 # follows common.sh in one text
# Raises the scale of the nodes' StatefulSet, whose manifest has no number. It never lowers it.
#
# A new StatefulSet has one pod. It gets FIRST_SIZE, or a pod for each volume that an earlier installation has left.
# Any other gets at least LEAST_SIZE.

scale=/apis/apps/v1/namespaces/$(cat "$account/namespace")/statefulsets/$NODES/scale

raise() {
    found=$(kubernetes GET "$scale" --fail) || return
    present=$(printf %s "$found" | jq '.spec.replicas // 0')
    wanted=$LEAST_SIZE
    if [ "$present" -lt 3 ]; then
        claims=$(node_claims) || return
        wanted=$(printf %s "$claims" | jq "[$FIRST_SIZE, .[].ordinal + 1] | max")
    fi
    [ "$present" -lt "$wanted" ] || return 0
    # With the version that was read, so that a step of the autoscaler is not overwritten.
    patch=$(printf %s "$found" | jq -c "{metadata: {resourceVersion: .metadata.resourceVersion}, spec: {replicas: $wanted}}")
    kubernetes PATCH "$scale" --fail --header 'Content-Type: application/merge-patch+json' --data-binary "$patch" \
        --output /dev/null || return
    say "the number of nodes is raised from $present to $wanted"
}

# The job's deadline limits the wait.
until raise; do sleep 1; done
