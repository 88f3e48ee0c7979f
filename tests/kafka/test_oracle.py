"""Quorate beside a real Apache Kafka."""

import pytest


@pytest.mark.full
def test_replies_are_those_of_apache_kafka(script):
    script("compare.py")


@pytest.mark.full
def test_acls_permit_what_those_of_apache_kafka_do(script):
    script("compare.py", "--access")
