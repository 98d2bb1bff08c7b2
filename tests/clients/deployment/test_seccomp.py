"""The seccomp profile for containers, loaded with libseccomp as container runtimes load it."""

import ctypes
import errno
import json
import socket
import subprocess
import sys

import pytest
from compacted import read, versions, write
from conftest import BINARY, ROOT, clean_environment

PROFILE = json.loads((ROOT / "scripts/container/seccomp.json").read_text())
# From seccomp.h.
ACTIONS = {"SCMP_ACT_ALLOW": 0x7FFF0000, "SCMP_ACT_ERRNO": 0x00050000}
OPERATORS = {"SCMP_CMP_EQ": 4, "SCMP_CMP_MASKED_EQ": 7}
UNKNOWN_CALL = -1
try:
    LIBSECCOMP = ctypes.CDLL("libseccomp.so.2")
except OSError:
    pytest.skip("needs libseccomp", allow_module_level=True)
LIBSECCOMP.seccomp_init.restype = ctypes.c_void_p
# Calls that Docker's default profile refuses in a container with the default capabilities.
REFUSED_BY_DOCKER = """
    acct add_key bpf clock_settime delete_module fanotify_init finit_module fsconfig fsmount fsopen fspick
    get_mempolicy init_module ioperm iopl kcmp kexec_file_load kexec_load keyctl mbind migrate_pages mount
    mount_setattr move_mount move_pages open_by_handle_at open_tree perf_event_open pidfd_getfd pivot_root
    process_madvise quotactl reboot request_key set_mempolicy setdomainname sethostname setns settimeofday swapoff
    swapon syslog umount2 unshare userfaultfd vhangup
"""
CLONE_SIGHAND = 0x800
NAMESPACES = {"mount": 0x20000, "cgroup": 0x2000000, "UTS": 0x4000000, "IPC": 0x8000000, "user": 0x10000000,
              "PID": 0x20000000, "network": 0x40000000}


class Comparison(ctypes.Structure):
    _fields_ = [("index", ctypes.c_uint), ("operator", ctypes.c_int), ("a", ctypes.c_uint64), ("b", ctypes.c_uint64)]


def number_of(call):
    return LIBSECCOMP.seccomp_syscall_resolve_name(call.encode())


@pytest.fixture(scope="module")
def confine():
    """A function that applies the profile to the calling process."""
    default = ACTIONS[PROFILE["defaultAction"]] | PROFILE.get("defaultErrnoRet", 0)
    context = ctypes.c_void_p(LIBSECCOMP.seccomp_init(default))
    for rule in PROFILE["syscalls"]:
        compared = [Comparison(a["index"], OPERATORS[a["op"]], a["value"], a.get("valueTwo", 0)) for a in rule.get("args", [])]
        action, array = ACTIONS[rule["action"]] | rule.get("errnoRet", 0), (Comparison * len(compared))(*compared)
        # Runtimes also skip the calls that are newer than their libseccomp.
        for number in set(map(number_of, rule["names"])) - {UNKNOWN_CALL}:
            assert LIBSECCOMP.seccomp_rule_add_array(context, action, number, len(compared), array) == 0

    def load():
        assert LIBSECCOMP.seccomp_load(context) == 0

    yield load
    LIBSECCOMP.seccomp_release(context)


def test_it_allows_nothing_that_docker_refuses_except_io_uring():
    assert PROFILE["defaultAction"] == "SCMP_ACT_ERRNO"
    allowing = [rule for rule in PROFILE["syscalls"] if rule["action"] == "SCMP_ACT_ALLOW"]
    assert not {name for rule in allowing for name in rule["names"]} & {"clone3", *REFUSED_BY_DOCKER.split()}
    families = [socket.AF_UNIX, socket.AF_INET, socket.AF_INET6, socket.AF_NETLINK]
    assert [rule.get("args") for rule in allowing if "socket" in rule["names"]] == [
        [{"index": 0, "op": "SCMP_CMP_EQ", "value": family}] for family in families
    ]
    # containerd reads only the fields of the OCI specification, so it would ignore a condition such as `includes`.
    assert all(rule.keys() <= {"comment", "names", "action", "args", "errnoRet"} for rule in PROFILE["syscalls"])


def test_it_refuses_new_namespaces(confine):
    def error_of(call, first_argument, **options):
        program = "import ctypes, sys; c = ctypes.CDLL(None, use_errno=True); c.syscall(*map(int, sys.argv[1:])); print(ctypes.get_errno())"
        arguments = map(str, [number_of(call), first_argument, 0, 0, 0, 0])
        return int(subprocess.check_output([sys.executable, "-S", "-c", program, *arguments], **options))

    # CLONE_SIGHAND without CLONE_VM is invalid, so no call makes a process even if the filter lets it pass.
    assert error_of("clone", CLONE_SIGHAND, preexec_fn=confine) == errno.EINVAL
    errors = {name: error_of("clone", CLONE_SIGHAND | flag, preexec_fn=confine) for name, flag in NAMESPACES.items()}
    assert errors == dict.fromkeys(NAMESPACES, errno.EPERM)
    assert error_of("clone3", 0, preexec_fn=confine) == errno.ENOSYS
    assert error_of("unshare", 0, preexec_fn=confine) == errno.EPERM


@pytest.mark.parametrize("runtime", ["ring", "glommio", "epoll"])
def test_a_broker_and_its_commands_work_under_it(confine, make_broker, runtime):
    broker = make_broker(settings={"runtime": runtime}, preexec_fn=confine)
    with open(f"/proc/{broker.pid}/status") as status:
        assert "Seccomp:\t2\n" in status.readlines()
    create = [BINARY, "topic", "create", "t", "--config", "segment.bytes=16384", "--bootstrap", f"localhost:{broker.port}"]
    subprocess.run(create, preexec_fn=confine, env=clean_environment(), check=True, timeout=60)
    written = write(broker, "t", versions(200))
    assert broker.stop() == 0
    assert read(broker.start(), "t") == written
    assert "not permitted" not in broker.log_text()
