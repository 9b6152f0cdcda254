"""The checks of the manual find what they claim to find."""

import unittest

from pages import anchors, links, written_words
from preprocessor import without_repository_links


class Pages(unittest.TestCase):
    def test_links_are_found_outside_of_code(self):
        text = ("[a](a.md#x), [`b[0]`](b.md), ![c\nd](c.png), [e](https://example.com), `f[0](g)`\n"
                "   ```sh\n   [h](h.md)\n   ```\n[i]: i.md\n")
        self.assertEqual(links(text), ["a.md#x", "b.md", "c.png", "i.md"])

    def test_anchors_are_those_of_github(self):
        text = "# The leader's lease\n## 0.2.0\n## `a.b` and [c](c.md)\n## Limits\n## Limits\n```\n# comment\n```\n"
        self.assertEqual(anchors(text), {"the-leaders-lease", "020", "ab-and-c", "limits", "limits-1"})

    def test_tables_and_code_count_but_generated_parts_do_not(self):
        generated = "<!-- Generated from a.rs. -->\n| not | counted |\n"
        text = f"# One\n| two | 3 |\n|---|---|\n```\nfour\n```\n{generated}<!-- End of the generated keys. -->\nfive\n"
        self.assertEqual(written_words(f"{text}{generated}\nsix\n"), 6)

    def test_the_site_shows_the_path_of_a_file_that_it_lacks(self):
        text = "[unit](../../deploy/vltava.service), [limits](../reference/limits.md#a), [up](../README.md), [b](#b)"
        self.assertEqual(
            without_repository_links(text, "how-to/install.md"),
            "unit (`deploy/vltava.service` in the repository), [limits](../reference/limits.md#a), "
            "[up](../index.md), [b](#b)")
