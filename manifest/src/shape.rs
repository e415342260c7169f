//! The fields of manifests, derived from the `.proto` files and their option `manifest`.
//!
//! The reader, the exporter, the JSON Schema, `muster explain` and the manual all walk these shapes. `scalars` has the
//! notations of single values, and `forms` the messages that a manifest writes in another way than the API.

mod forms;
pub(crate) mod scalars;

use crate::{Kind, path::manifest_name};
use api::{
    json::{Schema, comment},
    v1::Unit,
};
use prost_reflect::{EnumDescriptor, FieldDescriptor, MessageDescriptor};
use scalars::{ANY, BOOLEAN, NAME, REVISION, STRING, Scalar};

/// An object with fixed fields.
#[derive(Default)]
pub(crate) struct Message {
    pub(crate) name: String,
    pub(crate) description: &'static str,
    pub(crate) properties: Vec<Property>,
    pub(crate) form: forms::Form,
}

/// A field of a message.
pub(crate) struct Property {
    /// Its name in manifests.
    pub(crate) name: String,
    /// Its name in the JSON of the API.
    pub(crate) key: String,
    pub(crate) value: Type,
    pub(crate) description: &'static str,
    pub(crate) default: Option<String>,
    pub(crate) is_required: bool,
    /// Whether it belongs to the message's oneof.
    pub(crate) is_choice: bool,
    /// Whether the fields of its message stand in its place.
    pub(crate) is_flattened: bool,
    /// Whether `0`, `false` and `""` are passed on, instead of being left out.
    pub(crate) keeps_zero: bool,
}

/// The type of a value.
pub(crate) enum Type {
    Scalar(&'static Scalar),
    Enum(Vec<Word>),
    List(Box<Type>),
    Map {
        values: Box<Type>,
        allows_null: bool,
    },
    Message(Message),
    /// A string, or an object that says more.
    StringOr(Message),
}

/// A value of an enum.
pub(crate) struct Word {
    /// Its spelling in manifests.
    pub(crate) name: String,
    /// Its name in the API, such as `DRIVER_KIND_EXEC`.
    pub(crate) constant: String,
    pub(crate) description: &'static str,
}

impl Message {
    /// Its fields as a manifest has them, with those of flattened messages.
    pub(crate) fn fields(&self) -> Vec<&Property> {
        let mut fields = Vec::new();
        for property in &self.properties {
            match &property.value {
                Type::Message(inner) if property.is_flattened => fields.extend(inner.fields()),
                _ => fields.push(property),
            }
        }
        fields
    }

    pub(crate) fn names(&self) -> Vec<&str> {
        self.fields().iter().map(|field| field.name.as_str()).collect()
    }

    /// The fields of which a manifest has to set exactly one.
    pub(crate) fn choices(&self) -> impl Iterator<Item = &Property> {
        self.properties.iter().filter(|property| property.is_choice && property.is_required)
    }

    /// Whether a manifest has to set one of its fields in any case.
    pub(crate) fn has_required(&self) -> bool {
        self.fields().iter().any(|field| field.is_mandatory())
    }
}

impl Property {
    /// A field that no `.proto` file has.
    fn new(name: &str, value: Type, description: &'static str) -> Self {
        Self {
            name: name.to_owned(),
            key: name.to_owned(),
            value,
            description,
            default: None,
            is_required: false,
            is_choice: false,
            is_flattened: false,
            keeps_zero: true,
        }
    }

    fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    /// Whether a manifest has to set this very field.
    pub(crate) fn is_mandatory(&self) -> bool {
        self.is_required && !self.is_choice
    }
}

impl Type {
    fn map(values: Self, allows_null: bool) -> Self {
        Self::Map { values: Box::new(values), allows_null }
    }

    /// The message of its value, or of its items.
    pub(crate) fn message(&self) -> Option<&Message> {
        match self {
            Self::Message(message) | Self::StringOr(message) => Some(message),
            Self::List(values) | Self::Map { values, .. } => values.message(),
            Self::Scalar(_) | Self::Enum(_) => None,
        }
    }
}

/// The shape of a whole manifest.
pub(crate) fn manifest(schema: &Schema, kind: Kind) -> Message {
    let (spec, string) = (spec(schema, kind), || Type::Scalar(&STRING));
    let (description, is_required) = (spec.description, spec.has_required());
    let spec = Property::new("spec", Type::Message(spec), description);
    let status = "`muster get` prints it, and `muster apply` ignores it.";
    let properties = vec![
        Property::new("apiVersion", string(), "Always `muster/v1`.").required(),
        Property::new("kind", string(), "The kind, such as `Deployment`.").required(),
        Property::new("metadata", Type::Message(metadata()), "Name, labels and annotations.")
            .required(),
        Property { is_required, ..spec },
        Property::new("status", Type::Scalar(&ANY), status),
    ];
    Message { name: kind.name(), description, properties, ..Default::default() }
}

pub(crate) fn metadata() -> Message {
    let strings = || Type::map(Type::Scalar(&STRING), true);
    let tenant = "The tenant of the resource; ignored for `Tenant`, `RoleBinding` and `IdentityProvider`. Default: `--tenant`, \
        or else the tenant of the login, or else the only tenant.";
    let labels = "At most 64 labels. A key is a name after an optional DNS prefix with `/`. Names and values have at \
        most 63 characters of `A-Z a-z 0-9 . _ -`, with a letter or digit at both ends. A value may be empty.";
    let annotations = "Data for people and tools, 256 KiB together. Keys are like those of labels.";
    let revision = "The change is rejected as `CONFLICT` if a user changed the resource after this revision. \
        With 0 the resource must not exist.";
    let properties = vec![
        Property::new("name", Type::Scalar(&NAME), "The name of the resource.").required(),
        Property::new("tenant", Type::Scalar(&NAME), tenant),
        Property::new("labels", strings(), labels),
        Property::new("annotations", strings(), annotations),
        Property::new("revision", Type::Scalar(&REVISION), revision),
    ];
    let description = "The fields that all kinds have.";
    Message { name: "Metadata".to_owned(), description, properties, ..Default::default() }
}

/// The shape of the field `spec`.
pub(crate) fn spec(schema: &Schema, kind: Kind) -> Message {
    let suffix = match kind {
        Kind::Tenant | Kind::Host => "Draft",
        Kind::Package | Kind::RoleBinding => "",
        Kind::Cluster | Kind::Deployment | Kind::IdentityProvider | Kind::Simple(_) => "Spec",
    };
    let spec = Builder { schema }.named(&(kind.name() + suffix));
    Message { name: kind.name(), ..spec }
}

/// The shape of the value of a variable or parameter.
pub(crate) fn variable(schema: &Schema) -> Type {
    Type::StringOr(Builder { schema }.named("Value"))
}

/// Exports have always had these fields, even if they are empty, and scripts read them. An empty later field is left out.
fn is_always_exported(field: &FieldDescriptor) -> bool {
    let last = match field.parent_message().name() {
        "SubscriptionSpec" => 2,
        "PolicySpec" | "SecretSpec" => 3,
        "ProductSpec" => 4,
        "RegistrySpec" | "Stage" => 5,
        "RouteSpec" | "SiteSpec" => 7,
        "OperationSpec" => 8,
        "WindowSpec" => 10,
        _ => 0,
    };
    field.number() <= last
}

struct Builder<'a> {
    schema: &'a Schema,
}

impl Builder<'_> {
    fn named(&self, name: &str) -> Message {
        let descriptor = self.schema.descriptor(&format!("muster.v1.{name}"));
        descriptor.map(|descriptor| self.message(&descriptor)).unwrap_or_default()
    }

    fn message(&self, descriptor: &MessageDescriptor) -> Message {
        let in_metadata: &[&str] = if descriptor.name().ends_with("Draft") {
            &["resource", "labels", "annotations", "if_revision"]
        } else {
            &["meta"]
        };
        let fields = descriptor.fields().filter(|field| !in_metadata.contains(&field.name()));
        forms::adapt(Message {
            name: descriptor.name().to_owned(),
            description: comment(descriptor.full_name()),
            properties: fields.map(|field| self.property(&field)).collect(),
            ..Default::default()
        })
    }

    fn property(&self, field: &FieldDescriptor) -> Property {
        let option = self.schema.manifest_field(field);
        let is_choice = field.containing_oneof().is_some_and(|oneof| !oneof.is_synthetic());
        // A choice that is `false` is not taken.
        let keeps_zero = !(is_choice && field.kind() == prost_reflect::Kind::Bool)
            && (field.supports_presence() || option.required || option.default.is_some());
        Property {
            value: self.field_type(field, option.unit(), option.default.is_some()),
            name: if option.name.is_empty() { manifest_name(field.name()) } else { option.name },
            key: field.name().to_owned(),
            description: comment(field.full_name()),
            default: option.default.filter(|_| !field.is_map()),
            is_required: option.required,
            is_choice,
            is_flattened: option.flatten,
            keeps_zero: keeps_zero || is_always_exported(field),
        }
    }

    fn field_type(&self, field: &FieldDescriptor, unit: Unit, has_default: bool) -> Type {
        match field.kind() {
            prost_reflect::Kind::Message(entry) if field.is_map() => {
                let values = self.value_type(entry.map_entry_value_field().kind(), unit);
                let may_be_empty = values.message().is_some_and(|message| !message.has_required());
                Type::map(values, has_default || may_be_empty)
            }
            kind if field.is_list() && unit != Unit::Values => {
                Type::List(Box::new(self.value_type(kind, unit)))
            }
            kind => self.value_type(kind, unit),
        }
    }

    fn value_type(&self, kind: prost_reflect::Kind, unit: Unit) -> Type {
        use prost_reflect::Kind::{Bool, Enum, Int64, Message, Uint32};
        if let Some(scalar) = scalars::of_unit(unit) {
            return Type::Scalar(scalar);
        }
        match kind {
            Message(descriptor) => match self.schema.inlined(&descriptor) {
                Some(field) => self.field_type(&field, unit, false),
                None if descriptor.name() == "Value" => Type::StringOr(self.message(&descriptor)),
                None => Type::Message(self.message(&descriptor)),
            },
            Enum(descriptor) => Type::Enum(self.words(&descriptor)),
            Bool => Type::Scalar(&BOOLEAN),
            Int64 => Type::Scalar(&scalars::SIGNED),
            Uint32 => Type::Scalar(&scalars::NUMBER),
            // Other numbers need a unit: without one they fail the test of exports.
            _ => Type::Scalar(&STRING),
        }
    }

    fn words(&self, descriptor: &EnumDescriptor) -> Vec<Word> {
        let words = descriptor.values().filter(|value| value.number() != 0).map(|value| Word {
            name: self.schema.word(descriptor, value.name()),
            constant: value.name().to_owned(),
            description: comment(value.full_name()),
        });
        forms::adapt_words(descriptor.name(), words.collect())
    }
}
