//! Changes the schema under the buffered rows.
//!
//! A field of the records can have several columns, because Iceberg cannot change a column to an arbitrary type, and a
//! later value may not fit the first. That column has the field's name, and a "further" one has a type as its
//! suffix. Lines in a column's description, which `sources::link` writes, name its field and that field's former names.
//! `sources::named` returns the positions of a field's columns, and `sources::source_name` the field of a column.

use iceberg::{Field, Kind, Schema};
use types::SharedSort;

use super::names::{self, Names};
use super::{Join, KAFKA, Rows, sources};
use crate::values::MAX_DEPTH;

/// JSON objects that are used as maps would otherwise add columns without end.
pub(super) const MAX_COLUMNS: usize = 1000;
/// A column's description has the name of its field, so that needs a limit too.
pub(super) const MAX_FIELD_NAME_BYTES: usize = 1024;
const MAX_FORMER_NAMES: usize = 16;
/// The most nulls that new columns add to the buffered rows.
const MAX_FILLED_ENTRIES: usize = 1 << 20;

/// New columns would make the buffered rows too large, so these must be flushed first.
#[derive(Debug)]
pub(crate) struct Full;

/// New fields have no ids, and the names that the records use. The root's id is 0.
pub(super) enum SchemaChange {
    /// The field `from` of the struct with this id is now named `to`.
    Rename { parent: i32, from: String, to: String },
    /// Renames top-level fields at once. Each new name is free, or is given up by another of them.
    RenameAll(Vec<(String, String)>),
    /// These top-level names now belong to their own fields, so they no longer lead to columns that have had them.
    Unlink(Vec<String>),
    /// The top-level column with this id keeps its name, and belongs to this field.
    Link(i32, String),
    /// The further column with this id becomes the first of its top-level field, and takes the plain name.
    Promote(i32),
    /// Adds a field to the struct with this id.
    Add(i32, Field),
    /// Adds a further column for a field, in which the part with this id has this type.
    Split(i32, Field),
    /// The same, also if the field has a column of a wider type.
    Retype(i32, Field),
    /// Removes the top-level column with this id.
    Remove(i32),
    /// Promotes the leaf with this id. A long becomes a double only while it is in no file. Otherwise it is a split.
    Widen(i32, Kind),
}

/// A schema while it is being changed.
struct Draft<'a> {
    rows: &'a Rows,
    root: Field,
    last_id: i32,
    /// The column paths that are taken. `take` returns the wanted name, or a free one with `_2`, `_3` and so on.
    names: Names,
    free_columns: usize,
    /// The nulls that the new columns add to the buffered rows.
    filled_entries: usize,
    /// The positions in the batch of the long columns that become doubles.
    doubles: Vec<usize>,
}

impl Rows {
    /// Applies the changes that the table allows. Returns false if there is none.
    pub(super) fn evolve(&mut self, changes: Vec<SchemaChange>) -> Result<bool, Full> {
        self.evolve_within(changes, MAX_COLUMNS)
    }

    /// Like `evolve`, with another limit on the columns. After `Full`, neither the schema nor the rows have changed.
    pub(super) fn evolve_within(&mut self, mut changes: Vec<SchemaChange>, max_columns: usize) -> Result<bool, Full> {
        if changes.is_empty() {
            return Ok(false);
        }
        // A rename frees a name that a new field may have, so the stable sort puts the renames first.
        changes.shared_sort_by_key(|change| !matches!(change, SchemaChange::Rename { .. }));

        let mut draft = self.draft(max_columns);
        let root_id = 0;
        for change in changes {
            match change {
                SchemaChange::Rename { parent, from, to } => draft.rename(parent, &from, &to),
                SchemaChange::RenameAll(renames) => draft.rename_all(root_id, &renames),
                SchemaChange::Unlink(names) => draft.unlink(&names),
                SchemaChange::Link(id, field) => draft.link(id, &field),
                SchemaChange::Promote(id) => draft.promote(id),
                SchemaChange::Add(parent, field) => draft.add(parent, field)?,
                SchemaChange::Split(id, field) => draft.split(id, field, has_same_type)?,
                SchemaChange::Retype(id, field) => draft.split(id, field, has_exact_type)?,
                SchemaChange::Remove(id) => draft.root.children.retain(|column| column.id != id),
                SchemaChange::Widen(id, kind) => draft.widen(id, kind)?,
            }
        }
        let Draft { root, last_id, doubles, .. } = draft;
        if root == *self.schema.root() {
            return Ok(false);
        }

        for column in doubles {
            self.batch.columns[column].make_double();
        }
        let schema = Schema::new(root.children);
        // The buffered rows get nulls in the new columns.
        self.batch = std::mem::take(&mut self.batch).convert(&self.schema, &schema);
        // `bytes` estimates the memory of the buffered rows, which the nulls can have raised.
        self.bytes = self.bytes.max(self.batch.bytes());
        self.schema = schema;
        self.last_id = last_id;
        // This updates what is derived from the schema, such as the position of `_kafka`, the column with each record's
        // Kafka metadata.
        self.follow_schema();
        Ok(true)
    }

    /// The schema with each joined column in place of the columns of its split.
    pub(crate) fn schema_with(&self, joins: &[Join<'_>]) -> Schema {
        let mut draft = self.draft(MAX_COLUMNS);
        for join in joins {
            draft.join(join);
        }
        Schema::new(draft.root.children)
    }

    fn draft(&self, max_columns: usize) -> Draft<'_> {
        let root = self.schema.root();
        Draft {
            rows: self,
            root: root.clone(),
            last_id: self.last_id,
            // A new column may not take the name of a partition field.
            names: Names::of(root, &self.partition_fields),
            free_columns: max_columns.saturating_sub(root.columns.len()),
            filled_entries: 0,
            doubles: Vec::new(),
        }
    }
}

impl Draft<'_> {
    fn join(&mut self, join: &Join<'_>) {
        let Some((parent, ..)) = find(&mut self.root, join.split.parent_id) else { return };
        let ids = join.split.ids();
        parent.children.retain(|column| !ids[1..].contains(&column.id));
        let Some(position) = parent.children.iter().position(|column| column.id == ids[0]) else { return };
        parent.children[position] = join.column.clone();

        // If the field's first column is not among the joined ones, the suffix of the joined one must follow its type.
        let field = sources::source_name(&join.column).into_owned();
        if sources::named(parent, &field).first() != Some(&position) {
            self.rename_all(join.split.parent_id, &[(field.clone(), field)]);
        }
    }

    /// Adds a column for a new field. It does nothing if the struct is gone, or already has the field.
    fn add(&mut self, parent_id: i32, mut field: Field) -> Result<(), Full> {
        let Some((parent, ..)) = find(&mut self.root, parent_id) else { return Ok(()) };
        let is_known = !sources::named(parent, &field.name).is_empty();
        // Several items of a list may ask for the same field. Only Protobuf's numbers tell two of one name apart.
        // A new field has a description only if it has such a number.
        if is_known && field.doc.is_none() {
            return Ok(());
        }
        // The user may have declared the types of its members.
        self.rows.layout.declare_members(parent_id, &mut field);
        if is_known {
            field.name += "_2";
        }
        let name = field.name.clone();
        self.insert(parent_id, field, &name)
    }

    /// Makes a leaf hold values of `kind`: in place if Iceberg allows that promotion, and otherwise by a further
    /// column.
    fn widen(&mut self, id: i32, kind: Kind) -> Result<(), Full> {
        let Some((leaf, ..)) = find(&mut self.root, id).filter(|(leaf, ..)| !leaf.kind.includes(kind)) else {
            return Ok(());
        };
        // Iceberg cannot promote a long to a double. That is possible only while the column is in no file, if no user
        // has chosen its type and no buffered value would change.
        let is_new_long = (leaf.kind, kind) == (Kind::Long, Kind::Double) && id > self.rows.last_written_id;
        // `columns` has the positions of a field's leaves in the batch.
        if is_new_long && !self.rows.layout.is_chosen(id) && self.rows.batch.columns[leaf.columns.start].fits_double() {
            self.doubles.push(leaf.columns.start);
        } else if !kind.includes(leaf.kind) {
            return self.split(id, Field::new("", kind), has_same_type);
        }
        leaf.kind = kind;
        Ok(())
    }

    /// Adds a further column in which the part with this id is `new_part`, unless `suffices` accepts an existing column
    /// of the field.
    fn split(&mut self, id: i32, new_part: Field, suffices: fn(&Field, &Field) -> bool) -> Result<(), Full> {
        // A list has only one type of element, so the whole list gets a further column.
        let path = [vec![&self.root], sources::path_to(&self.root, id)].concat();
        // `column` is the innermost member of a struct on that path.
        let Some([parent, column]) = path.windows(2).rfind(|pair| pair[0].kind == Kind::Struct) else { return Ok(()) };
        let source = sources::source_name(column).into_owned();
        let mut field = with_part(column, id, &new_part);
        let siblings: Vec<&Field> =
            sources::named(parent, &source).into_iter().map(|index| &parent.children[index]).collect();
        if siblings.iter().any(|sibling| suffices(sibling, &field)) {
            return Ok(());
        }

        let name = names::with_type(&siblings.first().unwrap_or(column).name, &field);
        field.name = source;
        field.doc.clone_from(&column.doc);
        let parent_id = parent.id;
        self.insert(parent_id, field, &name)
    }

    /// Adds a new field to a struct, unless no part of it can have a column. `field` has the name that the records use,
    /// and `wanted` is that for its column.
    fn insert(&mut self, parent_id: i32, mut field: Field, wanted: &str) -> Result<(), Full> {
        let Some((_, prefix, depth)) = find(&mut self.root, parent_id) else { return Ok(()) };
        if !self.admit(&mut field, Some(wanted), &prefix, depth) {
            return Ok(());
        }

        let (parent, ..) = find(&mut self.root, parent_id).expect("it was found before");
        let batch = &self.rows.batch;
        // The new column needs a null for each row, or within a list, for each entry that its siblings have. Unlike
        // `depth`, `parent.depth` counts only the enclosing lists and maps.
        let entries = if parent.depth == 0 { batch.rows } else { batch.columns[parent.columns.start].entries() };
        self.filled_entries += entries * field.leaves().len();
        if self.filled_entries > MAX_FILLED_ENTRIES {
            return Err(Full);
        }

        field.assign_ids(&mut self.last_id);
        // `_kafka`, the struct with the record's Kafka metadata, stays the last column.
        let kafka = parent.children.iter().position(|child| depth == 0 && child.name == KAFKA);
        parent.children.insert(kafka.unwrap_or(parent.children.len()), field);
        Ok(())
    }

    /// Names a new field and its members, and removes the parts that cannot have a column. Returns false if nothing is
    /// left. The parts of a list or a map have fixed names, and so no `wanted` one.
    fn admit(&mut self, field: &mut Field, wanted: Option<&str>, prefix: &str, depth: usize) -> bool {
        if field.name.len() > MAX_FIELD_NAME_BYTES || depth >= MAX_DEPTH || self.free_columns == 0 {
            return false;
        }
        match wanted {
            Some(wanted) => {
                let former: Vec<String> = sources::former_names(field).collect();
                let source = std::mem::replace(&mut field.name, self.names.take(prefix, wanted));
                sources::link(field, &source, &former);
            }
            None => self.names.take_exactly(prefix, &field.name),
        }

        let within = names::prefix_within(prefix, &field.name);
        let count = field.children.len();
        let is_struct = field.kind == Kind::Struct;
        let mut seen = std::collections::HashSet::new();
        field.children.retain_mut(|child| {
            let name = child.name.clone();
            seen.insert(name.clone()) && self.admit(child, is_struct.then_some(name.as_str()), &within, depth + 1)
        });
        match field.kind {
            Kind::Struct => !field.children.is_empty(),
            // A list or a map needs all its parts, whereas a struct needs only one member.
            Kind::List | Kind::Map => field.children.len() == count,
            _ => {
                self.free_columns -= 1;
                true
            }
        }
    }

    /// Renames a field's columns. If they already have the new name, it only notes `from` as a former name.
    fn rename(&mut self, parent_id: i32, from: &str, to: &str) {
        let Some((parent, ..)) = find(&mut self.root, parent_id) else { return };
        let old = sources::named(parent, from);
        let new = sources::named(parent, to);
        // If both names have columns, nothing shows which values belong to which field.
        if old.is_empty() == new.is_empty() || from.len().max(to.len()) > MAX_FIELD_NAME_BYTES {
            return;
        }
        if new.is_empty() {
            return self.rename_all(parent_id, &[(from.to_owned(), to.to_owned())]);
        }

        // Records with the old name can still come, from another partition or producer.
        for index in new {
            let column = &mut parent.children[index];
            let mut former: Vec<String> = sources::former_names(column).collect();
            // An old name replaces a known one only in a real rename, so that aliases cannot alternate indefinitely.
            if former.len() < MAX_FORMER_NAMES && !former.iter().any(|name| name == from) {
                former.push(from.to_owned());
            }
            sources::link(column, to, &former);
        }
    }

    /// Makes a further column the first of its top-level field.
    fn promote(&mut self, id: i32) {
        let Some(position) = self.root.children.iter().position(|column| column.id == id) else { return };
        let field = sources::source_name(&self.root.children[position]).into_owned();
        let first = sources::named(&self.root, &field)[0];
        self.root.children.swap(first, position);
        // Renaming the field to itself gives the plain name to the first column, and type suffixes to the others.
        let root_id = 0;
        self.rename_all(root_id, &[(field.clone(), field)]);
    }

    fn link(&mut self, id: i32, field: &str) {
        let Some(column) = self.root.children.iter_mut().find(|column| column.id == id) else { return };
        let former = Vec::from_iter(sources::former_names(column));
        sources::link(column, field, &former);
    }

    fn unlink(&mut self, names: &[String]) {
        for column in self.root.children.iter_mut().filter(|column| sources::is_linked(column)) {
            let source = sources::source_name(column).into_owned();
            let former = Vec::from_iter(sources::former_names(column).filter(|name| !names.contains(name)));
            sources::link(column, &source, &former);
        }
    }

    /// Renames fields of one struct at once, so they may swap names. Each old name becomes a former name of its
    /// columns.
    fn rename_all(&mut self, parent_id: i32, renames: &[(String, String)]) {
        let Some((parent, prefix, _)) = find(&mut self.root, parent_id) else { return };
        let positions: Vec<Vec<usize>> = renames.iter().map(|(from, _)| sources::named(parent, from)).collect();
        // All old names are released before any new one is taken.
        for index in positions.iter().flatten() {
            parent.children[*index].name.clear();
        }

        self.names = Names::of(&self.root, &self.rows.partition_fields);
        let (parent, ..) = find(&mut self.root, parent_id).expect("it was found before");
        for ((from, to), indexes) in renames.iter().zip(&positions) {
            for index in indexes {
                let column = &mut parent.children[*index];
                let wanted = if *index == indexes[0] { to.clone() } else { names::with_type(to, column) };
                column.name = self.names.take(&prefix, &wanted);

                let mut former: Vec<String> = sources::former_names(column).collect();
                if !former.contains(from) {
                    // At the limit, the oldest former name is dropped.
                    former.drain(..usize::from(former.len() >= MAX_FORMER_NAMES));
                    former.push(from.clone());
                }
                sources::link(column, to, &former);
            }
        }
        self.names = Names::of(&self.root, &self.rows.partition_fields);
    }
}

/// The field with this id, the prefix of its children's paths, and its depth.
fn find(root: &mut Field, id: i32) -> Option<(&mut Field, String, usize)> {
    let mut field = root;
    let mut prefix = String::new();
    let mut depth = 0;
    while field.id != id {
        field = field.children.iter_mut().find(|child| child.id == id || child.find(id).is_some())?;
        prefix = names::prefix_within(&prefix, &field.name);
        depth += 1;
    }
    Some((field, prefix, depth))
}

/// A copy without ids of a column, or of its lists and maps, in which the part with this id is another.
fn with_part(column: &Field, id: i32, part: &Field) -> Field {
    if column.id == id {
        return part.clone();
    }
    Field::nested("", column.kind, column.children.iter().map(|child| with_part(child, id, part)).collect())
}

fn has_exact_type(column: &Field, other: &Field) -> bool {
    has_same_type(column, other) && has_same_type(other, column)
}

/// Whether `column` has the type of `other`, or a promotion of it. Any two structs are the same type, because a struct
/// can get further members.
pub(super) fn has_same_type(column: &Field, other: &Field) -> bool {
    let mut parts = column.children.iter().zip(&other.children);
    column.kind.includes(other.kind)
        && (column.kind == Kind::Struct || parts.all(|(own, other)| has_same_type(own, other)))
}
