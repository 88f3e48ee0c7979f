#!/bin/sh
# rootfs.sh BINARY DIR: fills the new folder DIR with all files of the image. The libraries and tools come from this Debian or Ubuntu.
set -eu
[ $# = 2 ] || { echo "usage: $0 path/to/quorate NEW_FOLDER" >&2 && exit 2; }
binary=$1 root=$2
umask 022
mkdir "$root"

install -D "$binary" "$root/usr/local/bin/quorate"
for name in etcd etcdctl etcdutl; do ln -s quorate "$root/usr/local/bin/$name"; done

# Health checks and init containers need a shell, and `kubectl cp` needs tar. chown is for the volumes of earlier images.
for name in sh cat chown df ls mkdir mv rm sleep sync tar touch; do install -D "/bin/$name" "$root/bin/$name"; done
for library in $(ldd "$binary" "$root"/bin/* | grep -o '/[^ ]* (' | tr -d ' (' | sort -u); do install -D "$library" "$root$library"; done
install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/ca-certificates.crt"

# Scanners read the versions from status.d.
mkdir -p "$root/var/lib/dpkg/status.d"
for package in ca-certificates coreutils dash libacl1 libattr1 libc6 libgcc-s1 libpcre2-8-0 libselinux1 tar; do
  dpkg-query --status "$package" >"$root/var/lib/dpkg/status.d/$package"
  install -D -m 644 "/usr/share/doc/$package/copyright" "$root/usr/share/doc/$package/copyright"
done
cp -R /usr/share/common-licenses "$root/usr/share/"
install -D -m 644 "$(dirname "$0")/../../LICENSE" "$root/usr/share/doc/quorate/copyright"
cat /etc/os-release >"$root/etc/os-release"

printf '%s\n' root:x:0:0::/:/bin/sh quorate:x:65532:65532::/tmp:/bin/sh >"$root/etc/passwd"
printf '%s\n' root:x:0: quorate:x:65532: >"$root/etc/group"
echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
mkdir -m 1777 "$root/tmp"
mkdir "$root/var/empty"
