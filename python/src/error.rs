//! Turns the library's errors into exceptions. An exception of user code is raised again as the same object.

use std::error::Error;
use std::sync::Arc;

use pyo3::prelude::*;
use vltava_streams::codec::CodecError;
use vltava_streams::{
    ErrorAction, ErrorHandler, Failure, QueryError, RecordPart, StreamsError, TaskError, TopologyError,
};

/// An error that an operator can pass on as a value.
pub type SharedError = Arc<dyn Error + Send + Sync>;

/// Like `Error::source`, which the library's wrappers do not provide.
fn cause<'a>(error: &&'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    let error = *error;
    if let Some(StreamsError::Task(task)) = error.downcast_ref() {
        Some(&**task)
    } else if let Some(StreamsError::Topology(topology)) = error.downcast_ref() {
        Some(topology)
    } else if let Some(QueryError::Read(task)) = error.downcast_ref() {
        Some(task)
    } else if let Some(task) = error.downcast_ref() {
        match task {
            TaskError::Record(failure) => Some(&**failure),
            TaskError::Codec(codec) => Some(codec),
            TaskError::Topology(topology) => Some(topology),
            _ => None,
        }
    } else if let Some(CodecError::Invalid(inner) | CodecError::Unavailable(inner)) = error.downcast_ref() {
        Some(&**inner)
    } else if let Some(failure) = error.downcast_ref::<Failure>() {
        Some(&*failure.error)
    } else if let Some(shared) = error.downcast_ref::<SharedError>() {
        Some(&**shared)
    } else {
        error.source()
    }
}

fn find<'a, T: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a T> {
    std::iter::successors(Some(error), cause).find_map(|error| error.downcast_ref())
}

fn exception<'py>(py: Python<'py>, error: &(dyn Error + 'static)) -> PyResult<Bound<'py, PyAny>> {
    let kind = match (find::<TopologyError>(error), find(error), find(error)) {
        (Some(_), ..) => "topology",
        (_, Some(QueryError::NotAvailable(_) | QueryError::NotLocal { .. }), _) => "store",
        (.., Some(CodecError::Unavailable(_))) => "serde",
        _ if matches!(error.downcast_ref(), Some(StreamsError::Locked(_))) => "locked",
        _ => "other",
    };
    let original = find::<PyErr>(error).map(|original| original.clone_ref(py).into_value(py));
    let position = find::<Failure>(error).map(|it| (it.topic.as_deref(), it.partition, it.offset));
    let part =
        find::<Failure>(error).and_then(|it| it.part).map(|it| if it == RecordPart::Key { "key" } else { "value" });
    let arguments = (kind, error.to_string(), original, position, part);
    py.import("vltava_streams._errors")?.call_method1("from_native", arguments)
}

pub fn raise_ref(error: &(dyn Error + 'static)) -> PyErr {
    Python::attach(|py| exception(py, error).map_or_else(|failed| failed, PyErr::from_value))
}

pub fn raise(error: impl Error + 'static) -> PyErr {
    raise_ref(&error)
}

/// `decide` takes the exception. It returns whether to continue, and a dead letter topic or `None`.
pub fn handler(decide: Py<PyAny>) -> ErrorHandler {
    ErrorHandler::new(move |failure| {
        match Python::attach(|py| decide.bind(py).call1((exception(py, failure)?,))?.extract()) {
            Ok((true, Some(topic))) => ErrorAction::DeadLetter(topic),
            Ok((true, None)) => ErrorAction::Skip,
            Ok((false, _)) | Err(_) => ErrorAction::Stop,
        }
    })
}
