{{/* The name of the StatefulSet. It includes the chart's name, because a parent chart shares the release. */}}
{{- define "cairn.name" -}}
{{ .Release.Name }}{{ if not (contains .Chart.Name .Release.Name) }}-{{ .Chart.Name }}{{ end }}
{{- end }}

{{- define "cairn.labels" -}}
{{ dict "app.kubernetes.io/name" .Chart.Name "app.kubernetes.io/instance" .Release.Name | toJson }}
{{- end }}

{{/* The DNS domain of the pods. */}}
{{- define "cairn.domain" -}}
{{ include "cairn.name" . }}-hosts.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Fails if the upgrade would remove a pod that is not retired. */}}
{{- define "cairn.checkReplicas" }}
  {{- $name := include "cairn.name" . }}
  {{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
    {{- range untilStep (int $.Values.replicas) (int .spec.replicas) 1 }}
      {{- $pod := printf "%s-%d" $name . }}
      {{- if not (has $pod $.Values.retired) }}
        {{- $command := printf "cairn server retire %s.%s" $pod (include "cairn.domain" $) }}
        {{- fail (printf "%s may still hold data; run `%s`, then add the pod to `retired`" $pod $command) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* The declared access keys in TOML, which writes strings and lists as JSON does. */}}
{{- define "cairn.keys" -}}
[
  {{- range .Values.s3.keys -}}
    { secret_file = "/etc/cairn/keys/{{ .id }}"{{ range $name, $value := . }}, {{ $name }} = {{ toJson $value }}{{ end }} },
  {{- end -}}
]
{{- end }}

{{/* The settings. A ConfigMap would change under a pod that has not been updated yet. */}}
{{- define "cairn.env" }}
{{- $hosts := list }}
{{- range until (int .Values.replicas) }}
  {{- $hosts = append $hosts (printf "%s-%d.%s" (include "cairn.name" $) . (include "cairn.domain" $)) }}
{{- end }}
CAIRN_SERVER_HOSTS: {{ join "," $hosts }}
CAIRN_SERVER_HOST: $(POD_NAME).{{ include "cairn.domain" . }}
CAIRN_SERVER_DISKS: '[{{ range until (int .Values.disks.count) }}"/mnt/disk{{ add1 . }}",{{ end }}]'
CAIRN_SERVER_SECURITY: /etc/cairn/security
CAIRN_SERVER_S3: "true"
CAIRN_S3_LISTEN: 0.0.0.0:9000
CAIRN_S3_BUCKETS: {{ join "," .Values.s3.buckets | quote }}
CAIRN_S3_KEYS: {{ include "cairn.keys" . | quote }}
{{- if (.Values.console).enabled }}
CAIRN_S3_CONSOLE_LISTEN: 0.0.0.0:9001
{{- with .Values.console.publicUrl }}
CAIRN_S3_PUBLIC_URL: {{ quote . }}
{{- end }}
{{- end }}
{{- if .Values.s3.tlsSecret }}
CAIRN_S3_TLS_CERTIFICATE: /etc/cairn/tls/tls.crt
CAIRN_S3_TLS_KEY: /etc/cairn/tls/tls.key
{{- else if .Values.s3.insecure }}
CAIRN_S3_INSECURE: "true"
{{- else }}
  {{- fail "s3.tlsSecret is not set; name a Secret of the type kubernetes.io/tls, or allow plain HTTP with s3.insecure=true" }}
{{- end }}
# For commands under `kubectl exec`.
CAIRN_MASTERS: {{ join ":7001," $hosts }}:7001
CAIRN_ACCESS_KEY_FILE: /etc/cairn/security/administrator.pem
{{- end }}

{{/* The Secrets, by their directory in /etc/cairn. */}}
{{- define "cairn.secrets" }}
security:
  secretName: {{ required "credentialsSecret is not set; name a Secret with the files of `cairn security init`" .Values.credentialsSecret | quote }}
  # No host may read authority.pem, even if the Secret has it.
  items:
    {{- range list "master.pem" "node.pem" "administrator.pem" }}
    - { key: {{ . }}, path: {{ . }} }
    {{- end }}
{{- if .Values.s3.keys }}
keys:
  secretName: {{ required "s3.keysSecret is not set; name a Secret with an entry for each id in s3.keys" .Values.s3.keysSecret | quote }}
{{- end }}
{{- with .Values.s3.tlsSecret }}
tls:
  secretName: {{ quote . }}
{{- end }}
{{- range .Values.extraSecrets }}
secrets/{{ . }}:
  secretName: {{ quote . }}
{{- end }}
{{- end }}
