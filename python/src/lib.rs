//! The native module of the Python package `vltava_streams`.
//!
//! The package's Python code checks arguments, chooses serdes and builds expressions. This crate has what runs for each
//! record. Every key and value is a [`value::Value`], so the generic operators compile once, and every function is an
//! [`expr::Expr`].

mod aggregate;
mod broker;
mod codec;
mod convert;
mod driver;
mod error;
mod expr;
mod instance;
mod interpreter;
mod json;
mod logs;
mod models;
mod operations;
mod processor;
mod query;
mod registry;
mod sharing;
mod stream;
mod table;
mod topology;
mod value;

use pyo3::prelude::*;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[pymodule(gil_used = true)]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<aggregate::PyAggregator>()?;
    module.add_class::<aggregate::PyGrouped>()?;
    module.add_class::<codec::PyCodec>()?;
    module.add_class::<driver::PyDriver>()?;
    module.add_class::<expr::PyExpr>()?;
    module.add_class::<instance::PyInstance>()?;
    module.add_class::<processor::PyContext>()?;
    module.add_class::<processor::PyStore>()?;
    module.add_class::<processor::PyTimer>()?;
    module.add_class::<query::PyQuery>()?;
    module.add_class::<stream::PyCompletion>()?;
    module.add_class::<stream::PyStream>()?;
    module.add_class::<table::PyTable>()?;
    module.add_class::<topology::PyGlobalTable>()?;
    module.add_class::<topology::PyTopology>()?;
    module.add_function(wrap_pyfunction!(interpreter::in_stream_thread, module)?)?;
    module.add_function(wrap_pyfunction!(models::fits_float, module)?)?;
    module.add_function(wrap_pyfunction!(models::missing_members, module)?)?;
    module.add_function(wrap_pyfunction!(models::has_long_number, module)?)?;
    logs::register(module)?;
    broker::register(module)?;
    registry::register(module)
}
