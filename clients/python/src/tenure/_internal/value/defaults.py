"""The defaults and limits that all clients of Tenure share. Times are in seconds.

`crates/api/tests/defaults.json` is the table. A test keeps this file equal to it.
"""

LEASE = 30.0
"""How long a holder is protected without a heartbeat."""
LEASE_MIN = 0.002
"""The shortest lease."""
LEASE_MAX = 24 * 60 * 60.0
"""The longest lease."""
HEARTBEATS = 3
"""Heartbeats for each lease: a holder sends one after a third of its lease."""
MARGIN_PART = 10
"""The holder gives up its lease this part before the end, because clocks may run at different
rates: a tenth."""
WAIT = 0.0
"""How long a call waits while another caller holds the record."""
WAIT_MAX = 24 * 60 * 60.0
"""The longest wait of a call. A longer one is refused."""
REQUEST_WAIT_MAX = 60.0
"""The longest wait of one send. A longer wait takes several sends."""
TIMEOUT = 10.0
"""Time limit for a call with all its retries, not counting a wait."""
SEND_TIMEOUT = 4.0
"""How long one send may have no answer, not counting a wait."""
DIAL_TIMEOUT = 1.0
"""Time limit for opening a connection."""
PAUSE_MIN = 0.01
"""First pause between two sends of a call. The pauses double."""
PAUSE_MAX = 0.5
"""Longest pause between two sends, unless a node asks for a longer one."""
RECORD_WITHIN = 5 * 60.0
"""How long a client goes on trying to record the result of an action."""
