"""The comparison of protobuf definitions must notice every kind of difference."""

import pathlib
import sys
import unittest

CONFORMANCE = pathlib.Path(__file__).resolve().parent.parent
sys.path[:0] = [str(CONFORMANCE), str(CONFORMANCE / "grpc")]

from harness.definitions import Member, differences, parse

SOURCE = """
#[derive(Clone, prost::Message)]
pub struct Parcel {
    #[prost(string, optional, tag = "1")]
    pub label: Option<String>,
    #[prost(enumeration = "Size", repeated, tag = "2")]
    pub sizes: Vec<i32>,
    #[prost(oneof = "Content", tags = "3")]
    pub content: Option<Content>,
}

#[derive(Clone, prost::Oneof)]
pub enum Content {
    #[prost(message, tag = "3")]
    InnerParcel(Parcel),
}

#[derive(Clone, prost::Enumeration)]
#[repr(i32)]
pub enum Size {
    Unspecified = 0,
    VeryLarge = 1_000,
}
"""
DESCRIPTORS = {
    "Parcel": {
        "label": Member(1, "optional", "string"),
        "sizes": Member(2, "repeated", "enum Size"),
        "inner_parcel": Member(3, "oneof content", "message Parcel"),
    },
    "Size": {"SIZE_UNSPECIFIED": Member(0), "VERY_LARGE": Member(1000)},
}


class Comparison(unittest.TestCase):
    def test_equal_definitions_have_no_differences(self) -> None:
        self.assertEqual(differences(parse(SOURCE), DESCRIPTORS), [])

    def test_each_mistake_is_reported(self) -> None:
        mistakes = [
            ('tag = "1"', 'tag = "4"', "Parcel.label is `optional string = 4`"),
            ("string, optional", "bytes, optional", "Parcel.label is `optional bytes = 1`"),
            ("string, optional", "string", "Parcel.label is `singular string = 1`"),
            ('"Size"', '"Weight"', "Parcel.sizes is `repeated enum Weight = 2`"),
            ("pub label", "pub title", "Parcel.title is unknown"),
            ("InnerParcel(Parcel)", "InnerParcel(Letter)", "`oneof content message Letter = 3`"),
            ('tags = "3"', 'tags = "4"', "Parcel.inner_parcel is missing"),
            ("1_000", "1_001", "Size.VeryLarge is `1001`"),
            ("enum Size", "enum Weight", "Weight is unknown"),
        ]
        for right, wrong, report in mistakes:
            with self.subTest(wrong):
                self.assertIn(report, "\n".join(differences(parse(SOURCE.replace(right, wrong)), DESCRIPTORS)))

    def test_unreadable_source_is_an_error(self) -> None:
        for source in ("", SOURCE.replace("pub struct", "struct")):
            with self.assertRaises(ValueError):
                parse(source)
