{{- range $name, $image := dict "web" .Values.image "pinned" .Values.pinned }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      labels: {app: {{ $name }}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: {{ quote $image }}
        imagePullPolicy: {{ $.Values.policy }}
        command:
        - /busybox
        - sh
        - -c
        - |
          echo "starts with $(/busybox cat /www/index.html)"
          /busybox httpd -f -p 8080 -h /www &
          echo $! >/pid
          wait $!
        readinessProbe:
          tcpSocket: {port: 8080}
          periodSeconds: 1
{{- end }}
