"""Quorate beside a real Apache Kafka."""

import pytest


@pytest.mark.full
def test_replies_are_those_of_apache_kafka(script):
    script("compare.py")
