{{/* Converts a size to bytes, because the API server rewrites 1024Gi as 1Ti. */}}
{{- define "twinkeep.bytes" -}}
{{- $units := dict "G" 1000000000 "T" 1000000000000 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- mul (regexFind "^[0-9]+" .) (regexFind "[A-Za-z]+$" . | get $units) }}
{{- end }}

{{/*
Refuses a change of a claim template, which Kubernetes would refuse only after Helm has changed other objects.
Takes a list of the root context, a zone and its role.
*/}}
{{- define "twinkeep.checkStorage" -}}
{{- $root := first . }}
{{- $role := last . }}
{{- with lookup "apps/v1" "StatefulSet" $root.Release.Namespace (print $root.Release.Name "-" (index . 1)) }}
{{- $claim := (first .spec.volumeClaimTemplates).spec }}
{{- $size := $claim.resources.requests.storage }}
{{- $remedy := "which Kubernetes cannot change; see docs/reference/helm.md#grow-the-volumes" }}
{{- if ne (include "twinkeep.bytes" $size) (include "twinkeep.bytes" (get $root.Values $role).storage) }}
{{- fail (printf "%s.storage: StatefulSet %s has %s, %s" $role .metadata.name $size $remedy) }}
{{- end }}
{{- $class := $claim.storageClassName | default "" }}
{{- if ne $class ($root.Values.storageClassName | default "") }}
{{- fail (printf "storageClassName: StatefulSet %s has %q, %s" .metadata.name $class $remedy) }}
{{- end }}
{{- end }}
{{- end }}
