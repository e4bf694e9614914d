# shellcheck shell=bash
# Makes new namespaces look like the machine of the user ann, and becomes her shell. $0 is the binary, and the current
# directory belongs to the test.
PATH=$PATH:/usr/sbin:/sbin
hostname laptop
ip link set lo up
ip address add 10.0.0.1/24 dev lo
echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start

mount -t tmpfs -o mode=755 run /run
mkdir /run/test /run/bin /run/home /run/etc home
mount --bind . /run/test
touch /run/bin/certus
mount --bind "$0" /run/bin/certus

# Files that only root can read stay behind.
cp -dR --preserve=mode /etc/. /run/etc 2>/dev/null || true
mount --rbind /run/etc /etc
rm -rf /etc/hosts /etc/certus
cp hosts /etc/hosts
if [ -n "${AS_ROOT:-}" ]; then
    sed -i '1i ann:x:0:0::/home/ann:/bin/bash' /etc/passwd
else
    echo 'ann:x:1000:1000::/home/ann:/bin/bash' >/etc/passwd
    echo 'ann:x:1000:' >/etc/group
fi
for folder in /var/lib /var/log /media; do
    [ ! -d "$folder" ] || mount -t tmpfs -o mode=755 private "$folder"
done
mkdir /etc/certus /var/lib/certus

# Programs may be installed in a real user's home.
mount --rbind /home /run/home
mount -t tmpfs -o mode=755 home /home
mkdir /home/ann
mount --bind /run/test/home /home/ann
find /run/home -mindepth 1 -maxdepth 1 ! -name ann -exec ln -s {} /home ';'

# Debian keeps PostgreSQL's programs out of PATH.
PATH=/run/bin:$PATH$(printf ':%s' /usr/lib/postgresql/*/bin)
export HOME=/home/ann USER=ann LANG=C.UTF-8 TZ=UTC PYTHONWARNINGS=ignore BLOCK=/run/test/block
cd || exit
umask 022
[ -z "${AS_ROOT:-}" ] || exec bash
exec unshare --map-user=1000 --map-group=1000 bash
