# nginx, gunicorn and PostgreSQL are this machine's, mounted into the test image.
name: site
x-debian: &debian
  image: quorate-test/busybox
  volumes: ["/usr:/usr:ro", "/lib:/lib:ro", "/lib64:/lib64:ro", "/etc/passwd:/etc/passwd:ro", "/etc/group:/etc/group:ro"]
  tmpfs: [/tmp]
services:
  # It has no health check and maps no port, and it listens some time after its start.
  app:
    <<: *debian
    deploy: {replicas: 2}
    environment:
      CODE: |
        import time
        def app(request, respond):
            time.sleep(float(request["wsgi.input"].read() or 0))
            respond("200 OK", [("Content-Length", "1")])
            return [b"VERSION"]
    command: [sh, -c, 'cd /tmp; echo "$$CODE" >shop.py; sleep 2; exec /usr/bin/gunicorn --workers 2 --bind :8000 shop:app']
  web:
    <<: *debian
    deploy: {mode: global}
    ports: ["80:80"]
    environment:
      CONFIGURATION: |
        daemon off; pid /tmp/pid; events {}
        http { access_log off; server { location / { proxy_pass http://app:8000; } } }
    command: [sh, -c, 'mkdir -p /var/lib/nginx; echo "$$CONFIGURATION" >/tmp/conf; exec /usr/sbin/nginx -e stderr -c /tmp/conf']
  db:
    <<: *debian
    user: "65534"
    shm_size: 256m
    ports: ["5432:5432"]
    environment: {PGDATA: /dev/shm/data}
    command:
      - sh
      - -c
      - cd /usr/lib/postgresql/*/bin && ./initdb --no-sync && echo host all all all trust >/dev/shm/data/pg_hba.conf && exec ./postgres -h 0.0.0.0 -k /dev/shm
