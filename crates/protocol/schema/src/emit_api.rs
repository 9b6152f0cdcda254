//! The table of APIs: the enums of their keys, the response of each request, and a decoder for any request.

use std::fmt::{self, Write};

use crate::Target;
use crate::model::{Kind, Message};
use crate::naming::snake_case;

/// The source of the enum `Api` and its rows, to be included next to the messages' modules.
pub fn emit_api_table(messages: &[Message], target: &Target) -> Result<String, String> {
    let mut out = String::new();
    emit_table(&mut out, &apis(messages)?, target).map_err(|error| error.to_string())?;
    Ok(out)
}

/// Source of the enum `ApiKey`. The caller passes only the messages of the APIs that this enum covers.
pub fn emit_api_keys(messages: &[Message]) -> Result<String, String> {
    let mut out =
        "/// The APIs that the client library exposes. It gets no new variants; [`Api`] is complete.\n".to_owned();
    emit_enum(&mut out, "ApiKey", &apis(messages)?).map_err(|error| error.to_string())?;
    Ok(out)
}

/// Source of the `Request` impls.
pub fn emit_requests(messages: &[Message], target: &Target) -> Result<String, String> {
    let mut out = String::new();
    emit_request_impls(&mut out, &apis(messages)?, target).map_err(|error| error.to_string())?;
    Ok(out)
}

/// Source of `decode_any_request`, for the messages of `ApiKey`.
pub fn emit_request_decoder(messages: &[Message], target: &Target) -> Result<String, String> {
    let mut out = String::new();
    emit_decoder(&mut out, &apis(messages)?, target).map_err(|error| error.to_string())?;
    Ok(out)
}

/// Pairs each request with its response. Fails if the response is missing or has other versions.
fn apis(messages: &[Message]) -> Result<Vec<Api<'_>>, String> {
    let mut pairs = Vec::new();
    for request in messages.iter().filter(|message| message.kind == Kind::Request) {
        let is_its_response = |message: &&Message| message.kind == Kind::Response && message.number == request.number;
        let response =
            messages.iter().find(is_its_response).ok_or_else(|| format!("{} has no response", request.name))?;
        if response.flexible.first != request.flexible.first || response.versions != request.versions {
            return Err(format!("{} and its response differ in versions", request.name));
        }
        let code = request.number.ok_or_else(|| format!("{} has no API key", request.name))?;
        let name = request.name.strip_suffix("Request").unwrap_or(&request.name);
        pairs.push(Api { code, name, request, response });
    }
    Ok(pairs)
}

struct Api<'a> {
    code: i16,
    name: &'a str,
    request: &'a Message,
    response: &'a Message,
}

/// Generates an enum with one variant for each API, its list `ALL`, and `from_code`. The caller writes its doc comment.
fn emit_enum(out: &mut String, name: &str, apis: &[Api<'_>]) -> fmt::Result {
    writeln!(out, "#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]")?;
    writeln!(out, "#[repr(i16)]\npub enum {name} {{")?;
    for api in apis {
        writeln!(out, "    /// `{}`.\n    {} = {},", api.request.name, api.name, api.code)?;
    }
    writeln!(out, "}}\nimpl {name} {{\n    /// Every variant, in the order of the numbers.")?;
    writeln!(out, "    pub const ALL: &'static [{name}] = &[")?;
    for api in apis {
        writeln!(out, "        {name}::{},", api.name)?;
    }
    writeln!(out, "    ];\n    /// The variant with this number.")?;
    writeln!(out, "    pub const fn from_code(code: i16) -> Option<{name}> {{\n        Some(match code {{")?;
    for api in apis {
        writeln!(out, "            {} => {name}::{},", api.code, api.name)?;
    }
    writeln!(out, "            _ => return None,\n        }})\n    }}\n}}")
}

/// Generates the enum `Api`, and its method `row`, which returns an API's name, versions and listener types.
fn emit_table(out: &mut String, apis: &[Api<'_>], target: &Target) -> fmt::Result {
    // The path of the module with the codec's building blocks, as the generated code must write it.
    let runtime = &target.runtime;
    writeln!(out, "/// Every API of the schema. Its number stands at the beginning of each request.")?;
    writeln!(out, "#[non_exhaustive]")?;
    emit_enum(out, "Api", apis)?;
    writeln!(out, "impl Api {{")?;
    writeln!(out, "    pub(crate) const fn row(self) -> &'static {runtime}::ApiRow {{\n        match self {{")?;
    for api in apis {
        let message = api.request;
        let on = |listener: &str| message.listeners.iter().any(|name| name == listener);
        let flexible =
            if message.flexible.is_empty() { "None".to_owned() } else { format!("Some({})", message.flexible.first) };
        writeln!(
            out,
            "            Api::{name} => &{runtime}::ApiRow {{ name: \"{name}\", first: {}, last: {}, latest_unstable: {}, \
             flexible_since: {flexible}, on_broker: {}, on_controller: {} }},",
            message.versions.first,
            message.versions.last,
            message.latest_unstable,
            on("broker"),
            on("controller"),
            name = api.name,
        )?;
    }
    writeln!(out, "        }}\n    }}\n}}")
}

fn emit_request_impls(out: &mut String, apis: &[Api<'_>], target: &Target) -> fmt::Result {
    let runtime = &target.runtime;
    for api in apis {
        writeln!(
            out,
            "impl {runtime}::Request for {} {{\n    type Response = {};\n    const API: ApiKey = ApiKey::{};\n}}",
            path(api.request),
            path(api.response),
            api.name
        )?;
    }
    Ok(())
}

/// Generates `decode_any_request`, with one match arm for each API.
fn emit_decoder(out: &mut String, apis: &[Api<'_>], target: &Target) -> fmt::Result {
    let runtime = &target.runtime;
    writeln!(out, "/// Decodes the body of any request and drops it: what a fuzzer or a proxy needs.")?;
    // An inline function is compiled only for its callers, and the binary has none.
    writeln!(out, "#[inline]")?;
    writeln!(
        out,
        "pub fn decode_any_request(api: ApiKey, version: i16, body: {runtime}::Bytes) -> {runtime}::Result<(), {runtime}::DecodeError> {{"
    )?;
    writeln!(out, "    match api {{")?;
    for api in apis {
        writeln!(
            out,
            "        ApiKey::{} => {runtime}::decode_and_drop::<{}>(body, version),",
            api.name,
            path(api.request)
        )?;
    }
    writeln!(out, "    }}\n}}")
}

/// The path of a message's struct, through its module.
fn path(message: &Message) -> String {
    format!("{}::{}", snake_case(&message.name), message.name)
}
