# A service behind `tenure proxy` in one pod. The service listens on loopback, so that no request can go
# around the proxy. The secret `tenure-shop` has ca.crt, and a credential with the role worker:shop.*
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  replicas: 3
  selector:
    matchLabels: { app: shop }
  template:
    metadata:
      labels: { app: shop }
    spec:
      # Ten times the proxy's --timeout, and five minutes to record the last responses through an outage.
      terminationGracePeriodSeconds: 960
      securityContext: { runAsNonRoot: true, fsGroup: 65532 }
      # A container that restarts by itself is stopped after the others. That must be the service, because
      # the proxy's drain waits for its responses.
      initContainers:
        - name: shop
          image: shop
          restartPolicy: Always
          env:
            - { name: LISTEN, value: "127.0.0.1:3000" }
      containers:
        - name: proxy
          image: tenure
          args:
            - proxy
            - --listen=0.0.0.0:8080
            - --admin-listen=0.0.0.0:8081
            - --upstream=http://127.0.0.1:3000
            - --service=shop
            - --principal-header=X-User
            - --endpoints=tenure.tenure.svc:7701
            - --ca=/etc/tenure/ca.crt
            - --credential-file=/etc/tenure/credential
          ports:
            - { name: http, containerPort: 8080 }
            - { name: admin, containerPort: 8081 }
          readinessProbe:
            httpGet: { path: /readyz, port: admin }
          livenessProbe:
            httpGet: { path: /livez, port: admin }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: tenure, mountPath: /etc/tenure, readOnly: true }
      volumes:
        - name: tenure
          secret: { secretName: tenure-shop, defaultMode: 0o440 }
