"""The intended differences from Apache Kafka. Each has a row with its reason in the manual's section "Edge values"."""

import re
from dataclasses import dataclass

from edges.broker import error_codes
from edges.cases import Case
from edges.codec import Struct

UNKNOWN_SERVER_ERROR = -1
SMALL = "(min|-2|-1|0|1|2)"


@dataclass(frozen=True)
class Known:
    # The start of the row in the manual.
    row: str
    # Patterns for the names of the cases, and for the start of the lines of `comparison.differences`.
    cases: str
    differences: str


# Apache Kafka never responds to these, so only Vltava gets them.
UNANSWERED_ROW = "A request that Kafka never responds to"
UNANSWERED = re.compile(r"^Produce .*PartitionData.Records=null|^JoinGroup .* Protocols=twice"
                        r"|^AddPartitionsToTxn .* Transactions=empty|^AlterConfigs .* Resources=twice")

FAILURE_ROW = "A value that makes Kafka fail"

KNOWN = [
    Known("A topic without partitions", r"(Partitions|PartitionData)=empty",
          r"response\.(Topics|Responses): 0 items \| 1"),
    Known("The same partition twice in Produce", r"^Produce .*Data=twice",
          r"response\.Responses[\w.]*: 1 items.* \| 2"),
    Known("The same partition twice in Produce", r"^Produce v.*Data=twice", r"stored\.log"),
    Known("The same item twice in a request that changes", r"^(ListOffsets|Create\w+|Delete(Topics|Records)) .*=twice",
          r"response[\w.]*: 1 items(.*) \| 2 items\1$"),
    Known("The same item twice in a request that describes", r"^(OffsetFetch|\w*Describe\w*) .*=twice",
          r"response[\w.]*: (2 items.* \| 1 items|1 items.* \| 0 items)"),
    Known("Records whose offset deltas", r"^Produce .*Records.OffsetDelta=", r"stored\.log.*\.Content"),
    Known("A negative producer epoch", r"^Produce idempotent .*ProducerEpoch=(min|-)", r".*ErrorCode: 47 \| 87"),
    Known("A transactional batch without a producer id", r"^Produce transactional .*ProducerId=(min|-)",
          r".*ErrorCode: 0 \| 49|.*(BaseOffset|LogStartOffset): \d \| -1|stored\.log"),
    Known("A Produce timeout", r"^Produce .* TimeoutMs=[12]$", r"response.*(ErrorCode: 0 \| 7|Offset: \d \| -1)"),
    Known("Records that are no batch", r"^Produce .*Data.Records(=|.Magic=)", r"response.*LogStartOffset: -1 \| 0"),
    Known("The lowest versions", r"^ApiVersions ", r"response\.ApiKeys\.MinVersion: (\d \| 0|4 \| 3)"),
    Known("Leader hints", r"^Fetch .*ReplicaId=", r"response.*(CurrentLeader|NodeEndpoints): 'absent'"),
    Known("A leader epoch below -1", r"^OffsetForLeaderEpoch .*\.LeaderEpoch=(min|-2)", r"response.*\| -1$"),
    Known("A leader epoch below -1", r"CommittedLeaderEpoch=(min|-2)", r"stored.*CommittedLeaderEpoch: .*\| -1$"),
    Known("Metadata 10 and 11 with a topic id", r"^Metadata v1[01] Topics.(TopicId=|Name=null)",
          r"response\.(Brokers|ClusterId|ControllerId|Topics\.TopicId)"),
    Known("A rejected JoinGroup", r"^JoinGroup ", r"stored.*GroupState: 'Empty' \| 'Dead'"),
    Known("A protocol type or a pattern of 32 KiB", r"(^JoinGroup .*ProtocolType|SubscribedTopicRegex)=max",
          r"response|stored\.groups"),
    Known("An empty protocol name", r"^JoinGroup .*Protocols.Name=empty", r"response\.ProtocolName: None \| ''"),
    Known("A rebalance timeout", rf"^JoinGroup .*RebalanceTimeoutMs={SMALL}$", r"stored\.groups\.classic"),
    Known("A timeout of 0 or less", rf"^(CreateTopics|CreatePartitions|DeleteTopics) .*imeoutMs={SMALL}$", r""),
    Known("A cursor at partition 2147483647", r"Cursor.PartitionIndex=max", r"response\.NextCursor: a struct \| None"),
    Known("Synonyms", r"IncludeSynonyms=", r"response.*Synonyms: 1 items \| 2 items"),
]


def explanation(case: Case, difference: str) -> Known | None:
    matching = (known for known in KNOWN if re.search(known.cases, str(case)))
    return next((known for known in matching if re.match(known.differences, difference)), None)


def without_failures(kafka: Struct, vltava: Struct) -> tuple[Struct, Struct]:
    """Leaves out the response, and each part of the stored state, in which only Kafka has UNKNOWN_SERVER_ERROR."""

    def is_failure(theirs: object, ours: object) -> bool:
        return UNKNOWN_SERVER_ERROR in error_codes(theirs) and UNKNOWN_SERVER_ERROR not in error_codes(ours)

    theirs = {"response": kafka["response"]} | {f"stored.{name}": part for name, part in kafka["stored"].items()}
    ours = {"response": vltava["response"]} | {f"stored.{name}": part for name, part in vltava["stored"].items()}
    for name in [name for name in theirs if is_failure(theirs[name], ours.get(name))]:
        del theirs[name]
        ours.pop(name, None)
    return theirs, ours
