#!/usr/bin/env bash
# The first process in the virtual machine of `test_cgroup_v2.py`: `init.sh RUNI`. It starts Runi as systemd does for a user without privileges and
# `Delegate=yes`.
set -euo pipefail
runi="$1" groups=/sys/fs/cgroup
export PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin NO_COLOR=1
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs dev /dev
mount -t cgroup2 -o nsdelegate cgroup2 $groups
mount -t tmpfs tmp /tmp
busybox ip link set lo up

echo "+memory +cpu +pids +io" > $groups/cgroup.subtree_control
mkdir -p $groups/service /tmp/home/shop/{contracts,features,herds}
cp "$runi" /tmp/runi
cd /tmp/home/shop
printf '[workspace]\nname = "shop"\n' > Runi.toml
printf 'name = "shop"\n[quotas]\nio = "10MiB"\n[isolation]\nstrict = true\n' > herds/shop.herd
printf 'Contract: Row\n  id  int64\n' > contracts/row.contract
(echo id && seq 3000) > rows.csv
cat > features/endless.dsl << 'END'
Feature: Endless

@herd(shop)
Scenario: Endless
  @source(type=csv, path="rows.csv", contract=Row) as rows
  @step(name=Compare)
    @do select a.id from rows a, rows b, rows c where a.id + b.id * c.id < 0
    @resources(cpu=0.25, memory=400MiB)
  @sink(type=csv, path="out/rows.csv")
END
chown -R nobody $groups/service /tmp/home
user=(setpriv --reuid=nobody --clear-groups env HOME=/tmp/home /tmp/runi)
(echo 0 > $groups/service/cgroup.procs && exec "${user[@]}" up) &
service=$!

# Repeats a command until it succeeds, for ten minutes at most.
eventually() {
  for _ in $(seq 600); do
    "$@" 2> /dev/null && return
    sleep 1
  done
  echo "waited in vain for: $*"
  "${user[@]}" runs ps
  return 1
}
has() { grep --quiet --extended-regexp "$2" $groups/service/runi/*-1-0/"$1"; }
shows() { "${user[@]}" runs ps | grep "$1"; }
eventually test -e /tmp/home/.local/state/runi/clusters/local.json
"${user[@]}" apply
eventually has cpu.stat "^nr_throttled [1-9][0-9]"
has cpu.max "^25000 100000$"
has memory.max "^419430400$"
has pids.max "^4096$"
has io.max "rbps=5242880 wbps=5242880"
echo 1M | tee $groups/service/runi/*-1-0/memory.max > /dev/null
eventually shows "step .Compare. failed: out of memory"
test -z "$(find $groups/service/runi -mindepth 1 -type d)"
kill $service
wait $service || true
echo "all limits hold"
