"""All that a run combines. A new feature adds a row here, and a file if the row needs code."""

from crossing import changes, faults, slips
from crossing.faults import kill, pause
from crossing.http_producer import HttpProducer
from crossing.producers import TransactionalProducer
from crossing.readers.base import Reader
from crossing.readers.connect import FileSink
from crossing.readers.groups import ConsumerGroup
from crossing.readers.lake import TableService
from crossing.readers.proxy import HttpCallers
from crossing.readers.queue import ShareGroup
from crossing.readers.streams import StreamsApplication
from crossing.steps import Change, Fault, Part, Slip
from crossing.topics import Kind

# A run has one topic of each kind. The seed gives each but the first further kinds. A name is one lowercase word.
KINDS = {it.name: it for it in [
    Kind("plain"),
    Kind("compacted", configs=changes.COMPACTED, is_compacted=True),
    Kind("transactional", producer=TransactionalProducer),
    Kind("tiered", storage_configs=changes.TIERED),
    Kind("diskless", storage_configs=changes.DISKLESS),
    Kind("mirrored", is_mirrored=True, excludes=("diskless",)),
    Kind("posted", producer=HttpProducer, excludes=("transactional",)),
]}

READERS: dict[str, type[Reader]] = {
    "consumer": ConsumerGroup,
    "queue": ShareGroup,
    "streams": StreamsApplication,
    "sink": FileSink,
    "proxy": HttpCallers,
    "lake": TableService,
}

CHANGES = {
    "add-partition": Change(changes.add_partition, Part.QUORUM | Part.SOURCE),
    "change-config": Change(changes.change_config, Part.QUORUM | Part.SOURCE),
    "change-storage": Change(changes.change_storage, Part.QUORUM),
    "start-compaction": Change(changes.start_compaction, Part.QUORUM | Part.SOURCE),
    "expire-tombstones": Change(changes.expire_tombstones, Part.QUORUM),
    "reassign": Change(changes.reassign, Part.BROKERS | Part.STORE),
    "delete-records": Change(changes.delete_records, Part.QUORUM | Part.SOURCE),
    "recreate-topic": Change(changes.recreate_topic, Part.BROKERS | Part.STORE | Part.READERS),
    "roll-brokers": Change(changes.roll_brokers, Part.BROKERS | Part.STORE),
    "restart-readers": Change(changes.restart_readers, Part.BROKERS | Part.STORE | Part.READERS),
}

SLIPS: dict[str, Slip] = {
    "pause-mirror": slips.pause_mirror,
    "limit-mirror": slips.limit_mirror,
    "recreate-source-topic": slips.recreate_source_topic,
    "delete-waiting-jobs": slips.delete_waiting_jobs,
    "delete-dead-letter-topic": slips.delete_dead_letter_topic,
    "disable-dead-letter-topic": slips.disable_dead_letter_topic,
    "limit-dead-letters": slips.limit_dead_letters,
    "misconfigure-connector": slips.misconfigure_connector,
    "leave-throttle": slips.leave_throttle,
}

FAULTS = {
    "kill-broker": Fault(kill(faults.one_broker), Part.BROKERS),
    "pause-broker": Fault(pause(faults.one_broker), Part.BROKERS),
    "kill-two-brokers": Fault(kill(faults.two_brokers), Part.BROKERS | Part.QUORUM),
    "kill-all-brokers": Fault(kill(faults.all_brokers), Part.BROKERS | Part.QUORUM),
    "kill-store": Fault(kill(faults.store), Part.STORE),
    "pause-store": Fault(pause(faults.store), Part.STORE),
    "kill-source": Fault(kill(faults.source), Part.SOURCE),
    "pause-source": Fault(pause(faults.source), Part.SOURCE),
    "kill-readers": Fault(kill(faults.some_readers), Part.READERS),
    "kill-all-readers": Fault(kill(faults.all_readers), Part.READERS),
    "pause-readers": Fault(pause(faults.some_readers), Part.READERS),
}
