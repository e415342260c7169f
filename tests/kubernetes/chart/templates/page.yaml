apiVersion: example.com/v1
kind: Page
metadata: {name: {{ .Release.Name }}}
title: {{ tpl .Values.title . | quote }}
account: {{ lookup "v1" "ServiceAccount" .Release.Namespace "default" | dig "metadata" "name" "" | quote }}
