"""The error codes that Apache Kafka can return in this suite, by API.

They are grouped by cause, because a run shows only some of them: the others need a narrow race or a stall.
"""

LEADER_CHANGE = {"NOT_LEADER_OR_FOLLOWER", "FENCED_LEADER_EPOCH", "UNKNOWN_LEADER_EPOCH"}
# The last is also the result of a write that has timed out.
COORDINATOR_CHANGE = {"NOT_COORDINATOR", "COORDINATOR_LOAD_IN_PROGRESS", "COORDINATOR_NOT_AVAILABLE"}
# A request can overlap a rebalance, or repeat one whose response the client has given up.
CLASSIC_GROUP = COORDINATOR_CHANGE | {"REBALANCE_IN_PROGRESS", "ILLEGAL_GENERATION", "UNKNOWN_MEMBER_ID",
                                      "FENCED_INSTANCE_ID"}
TRANSACTION = COORDINATOR_CHANGE | {"CONCURRENT_TRANSACTIONS"}
# A request that has timed out can arrive after its repetition has ended the transaction.
LATE_IN_TRANSACTION = {"INVALID_PRODUCER_EPOCH", "PRODUCER_FENCED", "INVALID_TXN_STATE", "TRANSACTION_ABORTABLE"}

ALLOWED = {
    # NOT_ENOUGH_REPLICAS stands for a coordinator change during the verification of a transaction. A batch is out of
    # order if an earlier one has failed.
    "Produce": LATE_IN_TRANSACTION | {"NOT_LEADER_OR_FOLLOWER", "REQUEST_TIMED_OUT", "CONCURRENT_TRANSACTIONS",
                                      "NOT_ENOUGH_REPLICAS", "OUT_OF_ORDER_SEQUENCE_NUMBER"},
    "Fetch": LEADER_CHANGE | {"INVALID_FETCH_SESSION_EPOCH", "FETCH_SESSION_ID_NOT_FOUND"},
    "ListOffsets": LEADER_CHANGE | {"OFFSET_NOT_AVAILABLE", "LEADER_NOT_AVAILABLE"},
    "OffsetForLeaderEpoch": LEADER_CHANGE,
    "FindCoordinator": {"COORDINATOR_NOT_AVAILABLE"},
    "JoinGroup": CLASSIC_GROUP | {"MEMBER_ID_REQUIRED"},
    "SyncGroup": CLASSIC_GROUP,
    "Heartbeat": CLASSIC_GROUP,
    "LeaveGroup": COORDINATOR_CHANGE | {"UNKNOWN_MEMBER_ID"},
    "ConsumerGroupHeartbeat": COORDINATOR_CHANGE | {"FENCED_MEMBER_EPOCH", "UNKNOWN_MEMBER_ID",
                                                    "UNRELEASED_INSTANCE_ID"},
    "OffsetCommit": CLASSIC_GROUP | {"STALE_MEMBER_EPOCH"},
    "OffsetFetch": COORDINATOR_CHANGE | {"STALE_MEMBER_EPOCH", "UNKNOWN_MEMBER_ID", "UNSTABLE_OFFSET_COMMIT"},
    "InitProducerId": TRANSACTION | {"PRODUCER_FENCED"},
    "AddPartitionsToTxn": TRANSACTION | LATE_IN_TRANSACTION,
    "AddOffsetsToTxn": TRANSACTION | LATE_IN_TRANSACTION,
    "TxnOffsetCommit": TRANSACTION | LATE_IN_TRANSACTION,
    "EndTxn": TRANSACTION | LATE_IN_TRANSACTION,
}


def is_allowed(detail: str) -> bool:
    """`detail` has the API and the name of the code."""
    api, _, code = detail.rpartition(" ")
    return code in ALLOWED.get(api, ())
