"""Reads Prometheus text as Prometheus would."""

from urllib.request import urlopen

from prometheus_client.parser import text_string_to_metric_families


def samples(text):
    """Return each sample's value by its name and its labels' values, in the order of the labels' names."""
    return {
        (sample.name, *(value for _, value in sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def scrape(port):
    with urlopen(f"http://127.0.0.1:{port}/metrics", timeout=30) as answer:
        return samples(answer.read().decode())
