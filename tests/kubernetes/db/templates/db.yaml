{{- $earlier := lookup "v1" "Secret" .Release.Namespace "db" }}
{{- $password := "{name: PGPASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}" }}
apiVersion: v1
kind: Secret
metadata: {name: db}
data:
  password: {{ dig "data" "password" (randAlphaNum 16 | b64enc) $earlier }}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: db}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  hostPath: {path: /srv/claims/db, type: DirectoryOrCreate}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {app: db}, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata:
      labels: {app: db}
      annotations: {migration: {{ .Values.migration | default "" | quote }}}
    spec:
      initContainers:
      - name: permissions
        image: {{ quote .Values.image }}
        command: [busybox, chown, "999:999", /data]
        securityContext: {runAsUser: 0}
        volumeMounts: [{name: data, mountPath: /data}]
      containers:
      - name: postgres
        image: {{ quote .Values.image }}
        command:
        - sh
        - -ec
        - |
          if [ ! -s "$PGDATA/PG_VERSION" ]; then
            echo "$PGPASSWORD" | initdb --no-sync --auth-host=scram-sha-256 --pwfile=/dev/stdin
            echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
          fi
          exec postgres -h '*' -k /tmp
        env: [{{ $password }}, {name: PGDATA, value: /data/pg}, {name: PGHOST, value: /tmp}, {name: PGPORT, value: "5432"}]
        readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 1}
        volumeMounts: [{name: data, mountPath: /data}]
{{- if .Values.migration }}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, annotations: {helm.sh/hook: pre-upgrade}}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: psql
        image: {{ quote .Values.image }}
        command: [psql, -h, db, -p, "5432", -c, {{ quote .Values.migration }}]
        env: [{{ $password }}]
{{- end }}
