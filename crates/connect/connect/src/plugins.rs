//! The plug-ins of a worker: connectors, converters, transforms and predicates, and their lookup by name.

use std::path::PathBuf;
use std::sync::Arc;

use connect_api::{
    Config, ConfigError, Connector, ConnectorType, Converter, Description, Predicate, Properties, Role, Transform,
    Warnings,
};
use types::SharedSort;

/// Ends the message about an unknown class.
const JAVA_HINT: &str = "This worker cannot load Java plug-ins; Apache Kafka's own Connect worker can, and it runs \
                         against Vltava. Start it with the chart's `apacheConnect.enabled=true`, with \
                         deploy/compose-apache-connect.yaml or with Apache's connect-distributed.sh, and create the \
                         connector there with `vltava connect create FILE --url URL`: see docs/how-to/apache-worker.md";

/// The result of a plug-in's constructor. The key of an error has no prefix.
pub(crate) type Built<T> = Result<Box<T>, ConfigError>;

type NewConverter = dyn Fn(&Config, Role) -> Built<dyn Converter> + Send + Sync;
type NewTransform = dyn Fn(&Config) -> Built<dyn Transform> + Send + Sync;
type NewPredicate = dyn Fn(&Config) -> Built<dyn Predicate> + Send + Sync;

/// The type of a plug-in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PluginType {
    /// A source connector.
    Source,
    /// A sink connector.
    Sink,
    /// A converter of keys and values.
    Converter,
    /// A converter of headers.
    HeaderConverter,
    /// A transform.
    Transformation,
    /// A predicate.
    Predicate,
}

impl PluginType {
    /// The name in the REST API.
    pub(crate) fn name(self) -> &'static str {
        match self {
            PluginType::Source => "source",
            PluginType::Sink => "sink",
            PluginType::Converter => "converter",
            PluginType::HeaderConverter => "header_converter",
            PluginType::Transformation => "transformation",
            PluginType::Predicate => "predicate",
        }
    }

    /// The ending of a class name that a configuration may leave out.
    fn suffix(self) -> &'static str {
        match self {
            PluginType::Source | PluginType::Sink => "Connector",
            PluginType::Converter => "Converter",
            PluginType::HeaderConverter => "HeaderConverter",
            PluginType::Transformation => "Transformation",
            PluginType::Predicate => "Predicate",
        }
    }
}

#[derive(Clone)]
enum Factory {
    Connector(Arc<dyn Connector>),
    Converter(Arc<NewConverter>),
    Transform(Arc<NewTransform>),
    Predicate(Arc<NewPredicate>),
}

#[derive(Clone)]
struct Plugin {
    kind: PluginType,
    description: Description,
    factory: Factory,
}

impl Plugin {
    fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.description.class).chain(&self.description.aliases).map(String::as_str)
    }
}

/// The plug-ins that a worker can run. A plug-in that is added later hides an earlier one with the same name.
#[derive(Clone)]
pub struct Plugins {
    plugins: Vec<Plugin>,
    /// The names of connectors that this build lacks, each with its Cargo feature.
    left_out: Vec<(String, String)>,
    /// The manifests, programs and scripts of subprocess connectors.
    pub(crate) code_paths: Vec<PathBuf>,
    /// Gets the warnings of the converters, transforms and predicates that are made from this table.
    warnings: Option<Warnings>,
}

impl Plugins {
    pub(crate) fn empty() -> Plugins {
        Plugins { plugins: Vec::new(), left_out: Vec::new(), code_paths: Vec::new(), warnings: None }
    }

    /// A copy whose converters, transforms and predicates report to `warnings`, with their full keys.
    pub(crate) fn reporting_to(&self, warnings: &Warnings) -> Plugins {
        Plugins { warnings: Some(warnings.clone()), ..self.clone() }
    }

    /// Adds a connector.
    pub fn add_connector(&mut self, connector: Arc<dyn Connector>) {
        let kind = match connector.connector_type() {
            ConnectorType::Source => PluginType::Source,
            ConnectorType::Sink => PluginType::Sink,
        };
        self.add(kind, connector.description(), Factory::Connector(connector));
    }

    /// Adds a converter for keys, values and headers. `new` gets the converter's own keys, without their prefix.
    pub fn add_converter(
        &mut self,
        description: Description,
        new: impl Fn(&Config, Role) -> Result<Box<dyn Converter>, ConfigError> + Send + Sync + 'static,
    ) {
        let factory = Factory::Converter(Arc::new(new));
        self.add(PluginType::Converter, description.clone(), factory.clone());
        self.add(PluginType::HeaderConverter, description, factory);
    }

    /// Adds a converter for headers only.
    pub(crate) fn add_header_converter(
        &mut self,
        description: Description,
        new: fn(&Config, Role) -> Built<dyn Converter>,
    ) {
        self.add(PluginType::HeaderConverter, description, Factory::Converter(Arc::new(new)));
    }

    /// Adds a transform. `new` gets the transform's own keys, without their prefix.
    pub fn add_transform(
        &mut self,
        description: Description,
        new: impl Fn(&Config) -> Result<Box<dyn Transform>, ConfigError> + Send + Sync + 'static,
    ) {
        self.add(PluginType::Transformation, description, Factory::Transform(Arc::new(new)));
    }

    /// Adds a predicate. `new` gets the predicate's own keys, without their prefix.
    pub fn add_predicate(
        &mut self,
        description: Description,
        new: impl Fn(&Config) -> Result<Box<dyn Predicate>, ConfigError> + Send + Sync + 'static,
    ) {
        self.add(PluginType::Predicate, description, Factory::Predicate(Arc::new(new)));
    }

    /// Records the class names and aliases of a connector that this build lacks, and the Cargo feature that adds it.
    pub fn add_left_out(&mut self, names: &[&str], feature: &str) {
        self.left_out.extend(names.iter().map(|name| (name.to_string(), feature.to_owned())));
    }

    fn add(&mut self, kind: PluginType, description: Description, factory: Factory) {
        self.plugins.retain(|plugin| plugin.kind != kind || plugin.description.class != description.class);
        self.plugins.push(Plugin { kind, description, factory });
    }

    /// All plug-ins in the order of `GET /connector-plugins`: sinks, sources and then the others, each sorted by class.
    pub(crate) fn list(&self) -> Vec<(PluginType, &Description)> {
        use PluginType::*;
        let order = [Sink, Source, Transformation, Predicate, Converter, HeaderConverter];
        let mut list: Vec<_> = self.plugins.iter().map(|plugin| (plugin.kind, &plugin.description)).collect();
        list.shared_sort_by_key(|&(kind, description)| {
            (order.iter().position(|listed| *listed == kind), &description.class)
        });
        list
    }

    /// The names and keys of a plug-in of this type. The error is a message.
    pub(crate) fn description(&self, kind: PluginType, name: &str) -> Result<&Description, String> {
        self.find(&[kind], name).map(|plugin| &plugin.description)
    }

    /// True if `name` is no plug-in of these types, also with `$Value` behind it.
    pub(crate) fn lacks(&self, kinds: &[PluginType], name: &str) -> bool {
        [name.to_owned(), format!("{}$Value", name.trim())].iter().all(|name| self.find(kinds, name).is_err())
    }

    /// The names and keys of a plug-in of any type.
    pub(crate) fn any_description(&self, name: &str) -> Option<&Description> {
        lookup(self.plugins.iter(), name).map(|plugin| &plugin.description)
    }

    /// The connector that a value of `connector.class` names. The error is a message.
    pub(crate) fn connector(&self, name: &str) -> Result<Arc<dyn Connector>, String> {
        match &self.find(&[PluginType::Source, PluginType::Sink], name)?.factory {
            Factory::Connector(connector) => Ok(connector.clone()),
            _ => Err(format!("`{name}` is not a connector")),
        }
    }

    /// Makes the converter that `key` names, such as `value.converter`, from the properties that begin with `key.`.
    /// Errors have the full keys.
    pub(crate) fn converter(
        &self,
        key: &str,
        role: Role,
        properties: &Properties,
    ) -> Result<Box<dyn Converter>, Vec<ConfigError>> {
        let kind = if role == Role::Header { PluginType::HeaderConverter } else { PluginType::Converter };
        match self.configure(kind, key, key, properties)? {
            (Factory::Converter(new), config) => new(&config, role).map_err(|error| prefixed(key, vec![error])),
            _ => Err(vec![ConfigError::new(key, "this is not a converter")]),
        }
    }

    /// Makes the transform with the keys that begin with `prefix.`, such as `transforms.a`. Its class is `prefix.type`.
    /// Errors have the full keys.
    pub(crate) fn transform(
        &self,
        prefix: &str,
        properties: &Properties,
    ) -> Result<Box<dyn Transform>, Vec<ConfigError>> {
        let key = format!("{prefix}.type");
        match self.configure(PluginType::Transformation, &key, prefix, properties)? {
            (Factory::Transform(new), config) => new(&config).map_err(|error| prefixed(prefix, vec![error])),
            _ => Err(vec![ConfigError::new(key, "this is not a transform")]),
        }
    }

    /// Makes the predicate with the keys that begin with `prefix.`, such as `predicates.a`. Its class is `prefix.type`.
    /// Errors have the full keys.
    pub(crate) fn predicate(
        &self,
        prefix: &str,
        properties: &Properties,
    ) -> Result<Box<dyn Predicate>, Vec<ConfigError>> {
        let key = format!("{prefix}.type");
        match self.configure(PluginType::Predicate, &key, prefix, properties)? {
            (Factory::Predicate(new), config) => new(&config).map_err(|error| prefixed(prefix, vec![error])),
            _ => Err(vec![ConfigError::new(key, "this is not a predicate")]),
        }
    }

    /// Finds the plug-in that `class_key` names, and checks the properties under `prefix` against its keys.
    fn configure(
        &self,
        kind: PluginType,
        class_key: &str,
        prefix: &str,
        properties: &Properties,
    ) -> Result<(&Factory, Config), Vec<ConfigError>> {
        let name = properties.get(class_key).map_or("", String::as_str);
        let plugin = self.find(&[kind], name).map_err(|why| vec![ConfigError::new(class_key, why)])?;
        let own = properties
            .iter()
            .filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.strip_prefix('.')?.to_owned(), value.clone())));
        let config = Config::parse(&plugin.description.keys, &own.collect());
        let config = config.map_err(|errors| prefixed(prefix, errors))?;
        // The plug-in reports its warnings under its own keys, and the user needs them with the prefix.
        if let Some(warnings) = self.warnings.clone() {
            let prefix = prefix.to_owned();
            config.warnings().forward(move |key, message| warnings.warn(&format!("{prefix}.{key}"), message));
        }
        Ok((&plugin.factory, config))
    }

    /// The plug-in of one of these types with this name. The error is a message with the most likely remedy.
    /// `kinds` must not be empty, and its types must share one suffix, as sources and sinks do.
    fn find(&self, kinds: &[PluginType], name: &str) -> Result<&Plugin, String> {
        let candidates = self.plugins.iter().filter(|plugin| kinds.contains(&plugin.kind));
        let name = name.trim();
        let suffix = kinds[0].suffix();
        if let Some(plugin) = lookup(candidates.clone(), name) {
            return Ok(plugin);
        }
        // The type as a message names it, such as "header converter".
        let noun = suffix.to_lowercase().replace("header", "header ");
        let left_out = self.left_out.iter().find(|(class, _)| class == name || abbreviates(name, class, suffix));
        // `left_out` lists only connectors, so it does not explain a missing plug-in of another type.
        if let Some((_, feature)) = left_out.filter(|_| noun == "connector") {
            return Err(format!("this build lacks `{name}`; build Vltava with the Cargo feature `{feature}`"));
        }
        // Most transforms have one class for the key and one for the value.
        if lookup(candidates.clone(), &format!("{name}$Value")).is_some() {
            return Err(format!("`{name}` needs the part of the record: use `{name}$Key` or `{name}$Value`"));
        }
        let mut classes: Vec<&str> = candidates.map(|plugin| plugin.description.class.as_str()).collect();
        classes.sort_unstable();
        Err(match name {
            "" => format!("this key is required. Available {noun}s: {}", classes.join(", ")),
            _ => format!("there is no {noun} `{name}`. Available {noun}s: {}. {JAVA_HINT}", classes.join(", ")),
        })
    }
}

/// The last plug-in with exactly this name, or else the last whose name it abbreviates.
fn lookup<'a>(plugins: impl DoubleEndedIterator<Item = &'a Plugin> + Clone, name: &str) -> Option<&'a Plugin> {
    let mut plugins = plugins.rev();
    let exact = plugins.clone().find(|plugin| plugin.names().any(|class| class == name));
    exact.or_else(|| plugins.find(|plugin| plugin.names().any(|class| abbreviates(name, class, plugin.kind.suffix()))))
}

/// Whether `name` is the simple name of `class`, with or without `suffix`.
fn abbreviates(name: &str, class: &str, suffix: &str) -> bool {
    let simple = class.rsplit('.').next().unwrap_or(class);
    !name.is_empty() && (simple == name || simple.strip_suffix(suffix) == Some(name))
}

fn prefixed(prefix: &str, errors: Vec<ConfigError>) -> Vec<ConfigError> {
    errors.into_iter().map(|error| ConfigError { key: format!("{prefix}.{}", error.key), ..error }).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn properties(pairs: &[(&str, &str)]) -> Properties {
        pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
    }

    #[test]
    fn plugins_are_found_by_class_simple_name_and_alias() {
        let plugins = Plugins::new(Vec::new());
        for name in ["org.apache.kafka.connect.json.JsonConverter", "JsonConverter", "Json", " json "] {
            let found = plugins.description(PluginType::Converter, name).unwrap();
            assert_eq!(found.class, "org.apache.kafka.connect.json.JsonConverter");
        }
        assert!(plugins.description(PluginType::Converter, "SimpleHeaderConverter").is_err());
        assert!(plugins.description(PluginType::HeaderConverter, "SimpleHeaderConverter").is_ok());
        assert!(plugins.any_description("Cast$Key").is_some());
        assert_eq!(plugins.list()[0].1.class, "io.confluent.connect.transforms.ExtractTopic$Header");
    }

    #[test]
    fn unknown_class_gets_a_remedy() {
        let mut plugins = Plugins::new(Vec::new());
        plugins.add_left_out(&["io.confluent.connect.s3.S3SinkConnector", "s3-sink"], "s3");
        assert!(plugins.connector("S3Sink").err().unwrap().contains("Cargo feature `s3`"));
        let unknown = plugins.description(PluginType::Converter, "com.example.Xml").unwrap_err();
        assert!(unknown.contains("StringConverter") && unknown.contains("runs against Vltava"), "{unknown}");
        assert!(plugins.description(PluginType::Transformation, "Cast").unwrap_err().contains("`Cast$Value`"));
    }

    #[test]
    fn errors_name_the_full_keys() {
        let keys = |pairs: &[(&str, &str)]| -> Vec<String> {
            let errors = Plugins::new(Vec::new()).transform("transforms.a", &properties(pairs)).err().unwrap();
            errors.into_iter().map(|error| error.key).collect()
        };
        let router = ("transforms.a.type", "RegexRouter");
        assert_eq!(keys(&[]), ["transforms.a.type"]);
        assert_eq!(keys(&[router]), ["transforms.a.regex", "transforms.a.replacement"]);
        let invalid = [router, ("transforms.a.regex", "("), ("transforms.a.replacement", "x")];
        assert_eq!(keys(&invalid), ["transforms.a.regex"]);
    }
}
