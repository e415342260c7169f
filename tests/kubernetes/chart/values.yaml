image: localhost/busybox:1
text: hello
title: "{{ .Release.Name }} of {{ .Chart.Name }}"
prepare: "true"
