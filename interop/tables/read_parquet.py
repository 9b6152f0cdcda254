"""Prints, as JSON, the rows that Polars and pyarrow each read from the Parquet files in the arguments.

It runs with old and with current versions of both, and imports nothing of the harness.
"""
# mypy: disable-error-code="import-untyped, import-not-found"

import json
import sys

import polars
import pyarrow.parquet

if __name__ == "__main__":
    rows = {"polars": [row for path in sys.argv[1:] for row in polars.read_parquet(path).to_dicts()],
            "pyarrow": [row for path in sys.argv[1:] for row in pyarrow.parquet.read_table(path).to_pylist()]}
    print(json.dumps(rows, default=str))
