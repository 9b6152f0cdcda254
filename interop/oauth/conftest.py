"""The identity provider of a test module."""

import pytest

from oauth.provider import RecordingProvider


@pytest.fixture(scope="module")
def provider(module_folder):
    return RecordingProvider(module_folder)
