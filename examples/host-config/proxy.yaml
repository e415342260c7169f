# The agents of the north use a proxy. First run `muster secret set proxy password=...`, with `@` written as `%40`.
apiVersion: muster/v1
kind: HostConfig
metadata: {name: proxy}
spec:
  selector: {area: north}
  settings:
    network.proxy: http://shop:${secret.proxy.password}@proxy.example.com:3128
    network.no_proxy: .shop.example.com
