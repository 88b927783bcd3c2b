{{/* "true" unless the admission policies are turned off. After `--reuse-values`, the value may be missing. */}}
{{- define "psp-edge.wantsGuards" -}}
{{- if dig "enabled" true (.Values.guards | default dict) }}true{{ end -}}
{{- end }}

{{/* Why the release has no admission policies. Empty if it has them. */}}
{{- define "psp-edge.whyUnguarded" -}}
{{- if not (include "psp-edge.wantsGuards" .) -}}
guards.enabled is false
{{- else if semverCompare "<1.30.0-0" .Capabilities.KubeVersion.Version -}}
admission policies need Kubernetes 1.30, and this is {{ .Capabilities.KubeVersion.Version }}
{{- end -}}
{{- end }}

{{/* What the policies for the deletion of a node's pod share. An eviction is no such request. */}}
{{- define "psp-edge.podGuard" -}}
failurePolicy: Fail
matchConstraints:
  resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [pods], scope: Namespaced}
matchConditions:
  # Kubernetes' other controllers clear up after lost machines and deleted objects.
  - name: by-a-rollout-or-a-client
    expression: >-
      request.userInfo.username == 'system:serviceaccount:kube-system:statefulset-controller' ||
      !request.userInfo.username.matches('^system:(serviceaccount:kube-system:|node:|kube-scheduler$)')
  - name: not-stopping-yet
    expression: "!has(oldObject.metadata.deletionTimestamp)"
variables:
  # Without accounts for its controllers, the controller manager empties a namespace under its own name.
  - name: namespaceEnds
    expression: has(namespaceObject.metadata.deletionTimestamp)
  - name: isReady
    expression: oldObject.status.?conditions.orValue([]).exists(it, it.type == 'Ready' && it.status == 'True')
  # A node that runs may vote although it is not ready. One that is pending or crashes does not.
  - name: runs
    expression: >-
      variables.isReady ||
      oldObject.status.?containerStatuses.orValue([]).exists(it, it.name == 'pspd' && it.?started.orValue(false))
  - name: override
    expression: >-
      ' To stop it all the same: kubectl -n ' + oldObject.metadata.namespace + ' label pod ' + oldObject.metadata.name +
      ' psp-edge/guard=off'
{{- end }}

{{/* The specification of each policy by its name, without the selectors. A parameter has the name of the StatefulSet. */}}
{{- define "psp-edge.guards" -}}
# The subresource `scale` is not matched: the autoscaler and `kubectl scale` use it.
size:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - {apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [statefulsets], scope: Namespaced}
  validations:
    - expression: object.spec.replicas >= oldObject.spec.replicas
      messageExpression: >-
        'this would lower the number of nodes from ' + string(oldObject.spec.replicas) + ' to ' +
        string(object.spec.replicas) + ' without a drain. Use helm upgrade, or run scripts/migrate.sh of the chart. ' +
        'To shrink, drain the last node and use kubectl scale'

# A forced apply deletes an object whose update is refused. The garbage collector would then stop all pods.
deletion:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - {apiGroups: [apps], apiVersions: [v1], operations: [DELETE], resources: [statefulsets], scope: Namespaced}
  matchConditions:
    - name: from-the-old-chart
      expression: "!has(oldObject.spec.selector.matchExpressions)"
  validations:
    - expression: >-
        request.options.?propagationPolicy.orValue('') == 'Orphan' || has(namespaceObject.metadata.deletionTimestamp)
      messageExpression: >-
        'this would stop all nodes. To upgrade from the chart of 0.9.0, run this script of the new chart, and apply ' +
        'without force: sh scripts/migrate.sh ' + oldObject.metadata.namespace + ' ' + oldObject.metadata.name +
        '. To uninstall, first run: kubectl -n ' + oldObject.metadata.namespace + ' label statefulset ' +
        oldObject.metadata.name + ' psp-edge/guard=off'

majority:
  paramKind: {apiVersion: apps/v1, kind: StatefulSet}
  {{- include "psp-edge.podGuard" . | nindent 2 }}
    - name: ready
      expression: params.status.?readyReplicas.orValue(0)
    - name: isOff
      expression: variables.namespaceEnds || params.spec.replicas == 0 || has(params.metadata.deletionTimestamp)
    - name: isSurplus
      expression: int(oldObject.metadata.name.find('[0-9]+$')) >= params.spec.replicas
  validations:
    # A drained node is not ready. A StatefulSet that was created again has a scale of 1 until the job raises it.
    - expression: >-
        variables.isOff || !variables.isSurplus || !(params.spec.replicas < 3 ? variables.runs : variables.isReady)
      messageExpression: "'this node is not drained. Drain it, or raise the scale again.' + variables.override"
    - expression: >-
        variables.isOff || variables.isSurplus || !variables.runs || (variables.ready == 0 && !variables.isReady) ||
        [params.spec.replicas, params.status.?replicas.orValue(0)].max() - variables.ready <= (variables.isReady ? 0 : 1)
      messageExpression: "'another node is not ready, and any two may be the majority of a group.' + variables.override"

# A StatefulSet counts an evicted pod as ready until its probe fails. The budget does not.
budget:
  paramKind: {apiVersion: policy/v1, kind: PodDisruptionBudget}
  {{- include "psp-edge.podGuard" . | nindent 2 }}
  validations:
    - expression: >-
        variables.namespaceEnds || !variables.isReady ||
        params.status.?disruptionsAllowed.orValue(0) > 0 || params.status.?expectedPods.orValue(0) == 0
      messageExpression: "'another node is not ready or stops, and any two may be the majority of a group.' + variables.override"

# The budget counts from the scale. While that is too low, it would allow several evictions at once.
evictions:
  paramKind: {apiVersion: apps/v1, kind: StatefulSet}
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods/eviction], scope: Namespaced}
    # An eviction has no labels.
    objectSelector: {}
  matchConditions:
    - name: of-a-node
      expression: request.name.matches('^{{ include "psp-edge.name" . }}-[0-9]+$')
  validations:
    # One pod too many that is not ready is a drained node.
    - expression: >-
        params.spec.replicas == 0 || params.metadata.?labels.orValue({}).exists(key, key == 'psp-edge/guard') ||
        (params.status.?readyReplicas.orValue(0) <= params.spec.replicas &&
        params.status.?replicas.orValue(0) <= params.spec.replicas + 1)
      message: the scale of the StatefulSet is below the number of its nodes. Raise it again
{{- end }}
