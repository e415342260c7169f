{{- define "types" }}
{{- if kindIs "map" . }}({{ range $key, $value := . }}{{ $key }}={{ include "types" $value }} {{ end }})
{{- else if kindIs "slice" . }}[{{ range . }}{{ include "types" . }} {{ end }}]
{{- else }}{{ kindOf . }}:{{ toString . | trunc 60 }}:{{ toString . | len }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ .Release.Name }}-values}
data:
  types: {{ include "types" .Values.AsMap | quote }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: {{ .Release.Name }}-data}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ .Release.Name }}}
spec:
  selector: {matchLabels: {app: {{ .Release.Name }}}}
  template:
    metadata: {labels: {app: {{ .Release.Name }}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: main, image: {{ .Values.image | quote }}, env: [{name: PORT_HTTP, value: "8080"}]}
