{{/* Returns a CIDR's address family and prefix bits, such as `32:00001010`. Takes a list of the zone's name and its CIDR. */}}
{{- define "twinkeep.prefix" -}}
{{- $address := last . | splitList "/" | first }}
{{- $length := last . | splitList "/" | last | atoi }}
{{- $width := contains ":" $address | ternary 128 32 }}
{{- $bits := "" }}
{{- if eq $width 128 }}
{{- $omitted := regexFindAll "[^:]+" $address -1 | len | sub 8 | max 0 | int }}
{{- range regexFindAll "[^:]+" (replace "::" (print ":" (repeat $omitted "0:")) $address) -1 }}
{{- $bits = print "0x" . | int64 | printf "%s%016b" $bits }}
{{- end }}
{{- else if regexMatch "^[0-9]{1,3}([.][0-9]{1,3}){3}$" $address }}
{{- range splitList "." $address }}
{{- $bits = atoi . | printf "%s%08b" $bits }}
{{- end }}
{{- end }}
{{- if or (ne (len $bits) $width) (gt $length $width) }}
{{- fail (printf "zones.%s.cidr: expected an address range such as 10.66.1.0/24" (first .)) }}
{{- end }}
{{- print $width ":" (trunc $length $bits) }}
{{- end }}

{{/* Checks that each zone in use has its own location and address range. */}}
{{- define "twinkeep.checkZones" -}}
{{- $locations := list }}
{{- $prefixes := dict }}
{{- range $name, $_ := include "twinkeep.replicas" . | fromYaml }}
{{- $zone := get $.Values.zones $name }}
{{- with required (printf "zones.%s.topologyZone is required; see values.yaml" $name) $zone.topologyZone }}
{{- if has . $locations }}
{{- fail (printf "zones.%s.topologyZone: each zone needs its own" $name) }}
{{- end }}
{{- $locations = append $locations . }}
{{- end }}
{{- with required (printf "zones.%s.cidr is required; see values.yaml" $name) $zone.cidr }}
{{- $prefix := include "twinkeep.prefix" (list $name .) }}
{{- range $other, $theirs := $prefixes }}
{{- if or (hasPrefix $theirs $prefix) (hasPrefix $prefix $theirs) }}
{{- fail (printf "zones.%s.cidr overlaps that of zone %s; each zone needs its own range" $name $other) }}
{{- end }}
{{- end }}
{{- $_ := set $prefixes $name $prefix }}
{{- end }}
{{- end }}
{{- end }}
