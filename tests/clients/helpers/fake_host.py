"""The files of /proc and /sys that `millrace tune` reads, in a folder."""

DISK = "sys/devices/pci0000:00/0000:00:02.0"
CARD = "sys/devices/pci0000:00/0000:00:03.0"
IDLE = "sys/devices/system/cpu/cpu{}/cpuidle/state{}/{}"
# Four cores, of which shards take 0 to 2. The disk is vdb, with a queue interrupt that the kernel
# does not let anybody move.
HOST = {
    "proc/self/status": "Name:\tmillrace\nSeccomp:\t0\nCpus_allowed_list:\t0-3\n",
    "proc/self/limits": "Limit  Soft Limit  Hard Limit  Units\n"
    "Max open files            1024                 524288               files     \n"
    "Max locked memory         8388608              8388608              bytes     \n",
    "proc/self/cgroup": "0::/\n",
    "proc/self/mountinfo": "28 1 254:0 / / rw,relatime - ext4 /dev/vda rw\n"
    "29 28 254:17 / /data rw,relatime - ext4 /dev/vdb1 rw\n",
    "proc/stat": "cpu  1000 0 1000 8000 0 0 0 5 0 0\n",
    "proc/pressure/cpu": "some avg10=90.00 avg60=50.00 avg300=1.25 total=12345\n"
    "full avg10=0.00 avg60=0.00 avg300=0.00 total=0\n",
    "proc/swaps": "Filename Type Size Used Priority\n/swap file 1048572 0 -2\n",
    "proc/sys/vm/swappiness": "60\n",
    "proc/sys/net/core/rmem_max": "212992\n",
    "proc/sys/net/core/wmem_max": "4194304\n",
    "proc/sys/kernel/io_uring_disabled": "0\n",
    "proc/irq/35/smp_affinity_list": "0-3\n",
    "proc/irq/35/effective_affinity_list": "0\n",
    "proc/irq/36/smp_affinity_list": "0-3\n",
    "proc/irq/36/effective_affinity_list": "3\n",
    "proc/irq/41/smp_affinity_list": "0-1\n",
    "proc/irq/41/effective_affinity_list": "1\n",
    "sys/kernel/mm/transparent_hugepage/enabled": "[always] madvise never\n",
    "sys/devices/system/clocksource/clocksource0/current_clocksource": "hpet\n",
    "sys/devices/system/clocksource/clocksource0/available_clocksource": "tsc hpet acpi_pm\n",
    "sys/devices/system/cpu/online": "0-3\n",
    "sys/devices/system/cpu/isolated": "\n",
    **{f"sys/devices/system/cpu/cpu{core}/cpufreq/scaling_governor": "powersave\n" for core in range(4)},
    **{IDLE.format(core, state, "latency"): f"{us}\n" for core in range(4) for state, us in enumerate((0, 2, 133))},
    **{IDLE.format(core, state, "disable"): "0\n" for core in range(4) for state in range(3)},
    f"{DISK}/irq": "0\n",
    f"{DISK}/msi_irqs/35": "msix\n",
    f"{DISK}/msi_irqs/36": "msix\n",
    f"{DISK}/virtio1/block/vdb/vdb1/partition": "1\n",
    f"{DISK}/virtio1/block/vdb/queue/scheduler": "none [mq-deadline] kyber\n",
    f"{DISK}/virtio1/block/vdb/queue/nr_requests": "1000\n",
    f"{DISK}/virtio1/block/vdb/queue/write_cache": "write back\n",
    f"{DISK}/virtio1/block/vdb/queue/fua": "0\n",
    f"{CARD}/irq": "0\n",
    f"{CARD}/msi_irqs/41": "msix\n",
    f"{CARD}/virtio2/net/eth0/operstate": "up\n",
    f"{CARD}/virtio2/net/eth0/queues/rx-0/rps_cpus": "0f\n",
    f"{CARD}/virtio2/net/eth0/queues/tx-0/xps_cpus": "00\n",
    f"{CARD}/virtio2/net/eth0/queues/tx-1/xps_cpus": "00\n",
}
LINKS = {
    "sys/dev/block/254:17": f"../../../{DISK}/virtio1/block/vdb/vdb1",
    "sys/block/vdb": f"../../{DISK}/virtio1/block/vdb",
    "sys/class/net/eth0": f"../../../{CARD}/virtio2/net/eth0",
    f"{CARD}/virtio2/net/eth0/device": "../../../virtio2",
}


def make_host(root):
    for path, text in HOST.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)
    for path, target in LINKS.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).symlink_to(target)
    (root / "proc/irq/36/smp_affinity_list").chmod(0o444)
    (root / "data").mkdir()
    return root
