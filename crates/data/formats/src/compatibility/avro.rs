//! Avro's schema resolution rules, with the verdicts of Apache Avro's `SchemaCompatibility`.

use std::collections::{HashMap, HashSet};

use super::{Checked, Report};
use crate::avro::{AvroSchema, Enum, Kind, Node, NodeId, Record};
use crate::tree::shorten;

/// Adds to `report` each reason why `reader` cannot read data of `writer`. It fails only if the check exceeds a limit.
pub(super) fn check(reader: &AvroSchema, writer: &AvroSchema, report: &mut Report) -> Checked {
    let root = reader.node(reader.root()).name().map_or("", |name| name.short());
    Comparison { reader, writer, report }.compare(root.to_owned(), reader.root(), writer.root())
}

struct Comparison<'a> {
    reader: &'a AvroSchema,
    writer: &'a AvroSchema,
    report: &'a mut Report,
}

impl Comparison<'_> {
    /// Compares two types. `segment` extends the path that differences are reported at, and may be empty.
    fn compare(&mut self, segment: String, reader: NodeId, writer: NodeId) -> Checked {
        self.report.enter(segment)?;
        // The report remembers each pair. A known pair is not compared again, which also ends recursive types.
        if let Some(visit) = self.report.begin_pair(self.reader.node(reader), self.writer.node(writer)) {
            self.compare_kinds(reader, writer)?;
            self.report.end_pair(visit);
        }
        self.report.leave();
        Ok(())
    }

    /// Reports a broken rule. The report replaces `{reader}` and `{writer}` with "the new schema" and "the old schema",
    /// or the reverse.
    fn fail(&mut self, rule: &'static str, reader: NodeId, writer: NodeId, explanation: &str) {
        // The descriptions are built only if the difference is listed and not just counted.
        let is_listing = self.report.is_listing();
        let reader = is_listing.then(|| self.reader.describe(reader));
        let writer = is_listing.then(|| self.writer.describe(writer));
        self.report.add(rule, writer, reader, explanation);
    }

    /// Applies Avro's resolution rule for the kinds of two types. An incompatibility is added to the report, and the
    /// result is still `Ok`: an error only means that the check has exceeded a limit.
    fn compare_kinds(&mut self, reader: NodeId, writer: NodeId) -> Checked {
        let reader_node = self.reader.node(reader);
        let writer_node = self.writer.node(writer);
        let is_same_kind = reader_node.kind.type_name() == writer_node.kind.type_name();
        if is_same_kind && !self.names_match(reader_node, writer_node)? {
            let explanation = "the type has another name; give {reader} an alias with the full name in {writer}";
            self.fail("NAME_MISMATCH", reader, writer, explanation);
            return Ok(());
        }

        match (&reader_node.kind, &writer_node.kind) {
            // The data may have any branch of a writer's union, so each of them must be readable by some branch of the
            // reader. A type that is not a union counts as its own single branch.
            (Kind::Union(readers), Kind::Union(writers)) => {
                for branch in writers {
                    self.find_branch(reader, readers, writer, *branch)?;
                }
            }
            (Kind::Union(readers), _) => self.find_branch(reader, readers, writer, writer)?,
            (_, Kind::Union(writers)) => {
                for branch in writers {
                    self.find_branch(reader, &[reader], writer, *branch)?;
                }
            }
            // In the path of a difference, `[]` stands for an array's items, and `{}` for a map's values.
            (Kind::Array(reader), Kind::Array(writer)) => self.compare("[]".to_owned(), *reader, *writer)?,
            (Kind::Map(reader), Kind::Map(writer)) => self.compare("{}".to_owned(), *reader, *writer)?,
            (Kind::Record(reader), Kind::Record(writer)) => self.records(reader, writer)?,
            (Kind::Enum(reader), Kind::Enum(writer)) => self.enums(reader, writer)?,
            (Kind::Fixed(a), Kind::Fixed(b)) if a.size != b.size => {
                self.fail("FIXED_SIZE_MISMATCH", reader, writer, "the size of a fixed cannot change");
            }
            // These are Avro's promotions, with the reader's type first.
            (Kind::Long, Kind::Int)
            | (Kind::Float, Kind::Int | Kind::Long)
            | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
            | (Kind::String, Kind::Bytes)
            | (Kind::Bytes, Kind::String) => {}
            // What is left of the same kind are equal primitives, and fixed types of equal size.
            _ if is_same_kind => {}
            _ => {
                let explanation = "{reader} cannot read the type in {writer}; Avro promotes only int to long to float \
                                   to double, and between string and bytes";
                self.fail("TYPE_MISMATCH", reader, writer, explanation);
            }
        }
        Ok(())
    }

    /// Whether the short names are equal, or the reader has the writer's name as an alias. True if either has no name.
    fn names_match(&mut self, reader: &Node, writer: &Node) -> Checked<bool> {
        let (Some(reader_name), Some(writer_name)) = (reader.name(), writer.name()) else { return Ok(true) };
        // `spend` counts work against the check's limit on steps.
        self.report.spend(reader.aliases().len())?;
        Ok(reader_name.short() == writer_name.short() || reader.aliases().contains(writer_name))
    }

    /// One of `candidates`, the branches of `reader`, must read `branch`, which is `writer` or one of its branches.
    fn find_branch(&mut self, reader: NodeId, candidates: &[NodeId], writer: NodeId, branch: NodeId) -> Checked {
        let branch_node = self.writer.node(branch);
        // The last candidate of the branch's kind that has failed.
        let mut closest = None;
        for &candidate in candidates {
            let node = self.reader.node(candidate);
            self.report.spend(1)?;
            if !self.names_match(node, branch_node)? {
                continue;
            }

            // A trial only counts its differences, and does not report them. `end_trial` is true if there was none.
            let trial = self.report.begin_trial();
            self.compare(String::new(), candidate, branch)?;
            if self.report.end_trial(trial) {
                return Ok(());
            }
            if node.kind.type_name() == branch_node.kind.type_name() {
                closest = Some(candidate);
            }
        }

        // The differences within a branch of the same kind explain more than "no branch matches".
        let failures = self.report.failures;
        if let Some(closest) = closest {
            self.compare(String::new(), closest, branch)?;
        }
        // No candidate has explained the failure, so the branch itself is reported.
        if self.report.failures == failures {
            let explanation = format!("{{writer}} allows {} here, which {{reader}} cannot read", branch_node.label());
            let is_union = matches!(self.reader.node(reader).kind, Kind::Union(_));
            self.fail(if is_union { "MISSING_UNION_BRANCH" } else { "TYPE_MISMATCH" }, reader, writer, &explanation);
        }
        Ok(())
    }

    /// Each field of the reader must read the writer's field with its name or an alias, or else have a default. The
    /// writer's other fields are skipped by a reader, so they never matter.
    fn records(&mut self, reader: &Record, writer: &Record) -> Checked {
        self.report.spend(writer.fields.len())?;
        let written: HashMap<_, _> = writer.fields.iter().map(|field| (&field.name, field.node)).collect();
        for field in &reader.fields {
            self.report.spend(1 + field.aliases.len())?;
            let segment = format!(".{}", field.name);
            match std::iter::once(&field.name).chain(&field.aliases).find_map(|name| written.get(name)) {
                Some(written) => self.compare(segment, field.node, *written)?,
                None if field.default.is_some() => {}
                None => {
                    let explanation = "the field is missing in {writer} and has no default in {reader}";
                    self.report.enter(segment)?;
                    let described = Some(self.reader.describe(field.node));
                    // The writer's description is `None`, because it lacks the field.
                    self.report.add("READER_FIELD_MISSING_DEFAULT_VALUE", None, described, explanation);
                    self.report.leave();
                }
            }
        }
        Ok(())
    }

    /// The reader must know each symbol of the writer, or have a default symbol to use instead.
    fn enums(&mut self, reader: &Enum, writer: &Enum) -> Checked {
        self.report.spend(reader.symbols.len() + writer.symbols.len())?;
        let known: HashSet<_> = reader.symbols.iter().collect();
        let missing: Vec<_> = writer.symbols.iter().filter(|symbol| !known.contains(symbol)).cloned().collect();
        if !missing.is_empty() && reader.default.is_none() {
            let missing = shorten(missing.join(", "));
            let explanation = format!("the enum in {{reader}} lacks the symbols {missing} and has no default");
            let [writer, reader] =
                [writer, reader].map(|side| Some(shorten(format!("enum [{}]", side.symbols.join(", ")))));
            self.report.add("MISSING_ENUM_SYMBOLS", writer, reader, &explanation);
        }
        Ok(())
    }
}
