#!/bin/sh
# Builds the Debian package, and the image for `muster host upgrade`: packaging/build.sh [FOLDER [PROGRAM]]
set -eu
here=$(cd "$(dirname "$0")" && pwd)
out=${1:-$here/../target/packages}
program=${2:-${CARGO_TARGET_DIR:-$here/../target}/dist/muster}
[ $# -ge 2 ] || (cd "$here" && cargo build --profile dist --locked --bin muster)
version=$("$program" version | cut -d ' ' -f 2)
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
umask 022
chmod 755 "$root"

install -D "$program" "$root/usr/bin/muster"
install -D -m 644 -t "$root/usr/lib/systemd/system" "$here"/*.service
install -D -m 644 -t "$root/etc/muster" "$here/agent.toml"
for pair in bash:bash-completion/completions/muster zsh:zsh/vendor-completions/_muster fish:fish/vendor_completions.d/muster.fish; do
    file=$root/usr/share/${pair#*:}
    mkdir -p "${file%/*}"
    "$program" completion "${pair%%:*}" >"$file"
done
"$program" manual "$root/usr/share/man/man1"
gzip -9n "$root"/usr/share/man/man1/*

install -D -t "$root/DEBIAN" "$here/postinst" "$here/prerm"
echo /etc/muster/agent.toml >"$root/DEBIAN/conffiles"
glibc=$(grep -ao 'GLIBC_2\.[0-9]*' "$program" | cut -d _ -f 2 | sort -V | tail -n 1)
cat >"$root/DEBIAN/control" <<END
Package: muster
Version: $version
Architecture: $(dpkg --print-architecture)
Maintainer: The muster maintainers
Installed-Size: $(du -sk "$root" | cut -f 1)
Depends: libc6 (>= $glibc), libgcc-s1, passwd
Section: admin
Priority: optional
Description: control plane and agent for fleets of edge machines
 Runs containers, executables, WebAssembly and Helm charts on many sites.
END
mkdir -p "$out"
dpkg-deb --root-owner-group -Zgzip -z1 --build "$root" "$out"

image=$out/muster-$version
install -D "$program" "$image/muster/package.exe.$(uname -m)"
printf '{"schema_version": 1, "name": "muster", "version": "%s"}\n' "$version" >"$image/application.json"
printf '{"name": "muster", "version": "%s"}\n' "$version" >"$image/muster/package.json"
echo "the image for upgrades is $image"
