"""A PySyncObj node with a replicated set: DIRECTORY ADDRESS PEER... Answers each command with one line of JSON."""

import json
import os
import sys

import syncobj_journal
from pysyncobj import SyncObj, SyncObjConf, SyncObjException, serializer
from pysyncobj.batteries import ReplSet

directory, address, *peers = sys.argv[1:]
syncobj_journal.install()
serializer.atomicReplace = os.replace  # on Windows it uses transactional NTFS, which Wine lacks
values = ReplSet()
conf = SyncObjConf(
    journalFile=directory,
    fullDumpFile=f"{directory}.dump",
    useFork=False,
    autoTickPeriod=0.01,
    appendEntriesUseBatch=False,
    connectionRetryTime=0.2,
)
node = SyncObj(address, peers, conf, consumers=[values])


def add(value):
    try:
        values.add(value, sync=True, timeout=2)
    except SyncObjException:
        return False
    return True


commands = {
    "add": add,
    "submit": values.add,
    "values": lambda: list(values.rawData()),
    "is_leader": node._isLeader,
    "compact": node.forceLogCompaction,
    "journal_length": node._getRaftLogSize,
}
for line in sys.stdin:
    name, *arguments = json.loads(line)
    print(json.dumps(commands[name](*arguments)), flush=True)
