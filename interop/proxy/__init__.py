"""The suite of the REST proxy."""
