"""Tiered and diskless topics on real object stores. Each test is a suite, because each needs other programs."""

from stores import aiven, single_node


def test_minio(folder, checks):
    single_node.check("minio", folder, checks)


def test_azurite(folder, checks):
    single_node.check("azurite", folder, checks)


def test_aiven(folder, kafka_tools, checks):
    aiven.check(folder, kafka_tools, checks)
