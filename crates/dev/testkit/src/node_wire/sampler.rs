//! A deserializer that synthesizes sample values, in which options are `Some` and collections have one element.
//!
//! The first sample uses the first variant of every enum. Whenever the sampler encounters a new enum, it queues an
//! extra sample for each remaining variant. A recursive type therefore needs an enum whose first variant ends the
//! recursion.

use std::{
    any::type_name,
    collections::{HashSet, VecDeque},
};

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess, VariantAccess, Visitor,
    value::{Error, UsizeDeserializer},
};

/// The sample string. It is a valid JID, so that JID fields deserialize.
const TEXT: &str = "a@b.example";
/// The sample byte string. It is a valid stanza, so that stanza fields deserialize.
const BYTES: &str = "<presence/>";
const TIMESTAMP: &str = "2026-01-02T03:04:05Z";

/// Returns values that cover every variant reachable from `T`, each with a description.
pub(super) fn samples<T: Deserialize<'static>>() -> Vec<(String, T)> {
    let mut sampler = Sampler {
        queued: VecDeque::from([Vec::new()]),
        ..Sampler::default()
    };
    let mut samples = Vec::new();
    while let Some(plan) = sampler.queued.pop_front() {
        sampler.plan = plan;
        sampler.chosen.clear();

        let sample = T::deserialize(&mut sampler);
        let description = std::mem::take(&mut sampler.description);
        match sample {
            Ok(sample) => samples.push((description, sample)),
            Err(error) => panic!("cannot sample {} at `{description}`: {error}", type_name::<T>()),
        }
    }
    samples
}

#[derive(Default)]
struct Sampler {
    /// Variant indices to choose for the current sample, in encounter order. Any further enums use variant 0.
    plan: Vec<usize>,
    /// Variant indices chosen so far for the current sample.
    chosen: Vec<usize>,
    description: String,
    /// Plans for the remaining samples.
    queued: VecDeque<Vec<usize>>,
    known_enums: HashSet<&'static str>,
}

impl Sampler {
    fn choose_variant(&mut self, enum_type: &'static str, count: usize) -> usize {
        if self.known_enums.insert(enum_type) {
            for other in 1..count {
                let mut plan = self.chosen.clone();
                plan.push(other);
                self.queued.push_back(plan);
            }
        }
        let index = self.plan.get(self.chosen.len()).copied().unwrap_or(0);
        self.chosen.push(index);
        index
    }

    /// Runs `sample`, wrapping the description it produces in `label(…)`.
    fn group<T>(&mut self, label: &str, sample: impl FnOnce(&mut Self) -> T) -> T {
        self.description.push_str(label);
        self.description.push('(');
        let value = sample(self);
        self.description.push(')');
        value
    }

    fn items(&mut self, count: usize, names: &'static [&'static str]) -> Items<'_> {
        Items {
            sampler: self,
            names,
            count,
            next: 0,
        }
    }
}

macro_rules! primitives {
    ($($method:ident => $visit:ident($value:literal);)+) => {
        $(fn $method<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
            self.description.push_str(stringify!($value));
            visitor.$visit($value)
        })+
    };
}

impl Deserializer<'static> for &mut Sampler {
    type Error = Error;

    primitives! {
        deserialize_bool => visit_bool(true);
        deserialize_char => visit_char('c');
        deserialize_u8 => visit_u8(200u8);
        deserialize_i8 => visit_i8(100i8);
        deserialize_u16 => visit_u16(300u16);
        deserialize_u32 => visit_u32(300u32);
        deserialize_u64 => visit_u64(300u64);
        deserialize_u128 => visit_u128(300u128);
        deserialize_i16 => visit_i16(300i16);
        deserialize_i32 => visit_i32(300i32);
        deserialize_i64 => visit_i64(300i64);
        deserialize_i128 => visit_i128(300i128);
        deserialize_f32 => visit_f32(1.5f32);
        deserialize_f64 => visit_f64(1.5f64);
    }

    fn deserialize_str<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        let is_timestamp = type_name::<V::Value>() == type_name::<jiff::Timestamp>();
        let text = if is_timestamp { TIMESTAMP } else { TEXT };
        self.description.push_str(text);
        visitor.visit_borrowed_str(text)
    }

    fn deserialize_string<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        self.description.push_str(BYTES);
        visitor.visit_borrowed_bytes(BYTES.as_bytes())
    }

    fn deserialize_byte_buf<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        self.group("Some", |sampler| visitor.visit_some(sampler))
    }

    fn deserialize_unit<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        self.description.push_str("()");
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'static>>(self, _name: &'static str, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'static>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        self.group("List", |sampler| visitor.visit_seq(sampler.items(1, &[])))
    }

    fn deserialize_map<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        self.group("Map", |sampler| visitor.visit_map(sampler.items(1, &[])))
    }

    fn deserialize_tuple<V: Visitor<'static>>(self, count: usize, visitor: V) -> Result<V::Value, Error> {
        self.group("", |sampler| visitor.visit_seq(sampler.items(count, &[])))
    }

    fn deserialize_tuple_struct<V: Visitor<'static>>(
        self,
        _name: &'static str,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(count, visitor)
    }

    fn deserialize_struct<V: Visitor<'static>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.group("", |sampler| visitor.visit_seq(sampler.items(fields.len(), fields)))
    }

    fn deserialize_enum<V: Visitor<'static>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let index = self.choose_variant(type_name::<V::Value>(), variants.len());
        self.description.push_str(variants[index]);
        visitor.visit_enum(Variant { sampler: self, index })
    }

    fn deserialize_any<V: Visitor<'static>>(self, _visitor: V) -> Result<V::Value, Error> {
        Err(Error::custom("the wire format is not self-describing"))
    }

    fn deserialize_identifier<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_any(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_any(visitor)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The fields of a struct or tuple, or the elements of a collection.
struct Items<'a> {
    sampler: &'a mut Sampler,
    names: &'static [&'static str],
    count: usize,
    next: usize,
}

impl SeqAccess<'static> for Items<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'static>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        if self.next == self.count {
            return Ok(None);
        }

        if self.next > 0 {
            self.sampler.description.push_str(", ");
        }
        if let Some(name) = self.names.get(self.next) {
            self.sampler.description.push_str(name);
            self.sampler.description.push_str(": ");
        }
        self.next += 1;
        seed.deserialize(&mut *self.sampler).map(Some)
    }
}

impl MapAccess<'static> for Items<'_> {
    type Error = Error;

    fn next_key_seed<T: DeserializeSeed<'static>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<T: DeserializeSeed<'static>>(&mut self, seed: T) -> Result<T::Value, Error> {
        self.sampler.description.push_str(" => ");
        seed.deserialize(&mut *self.sampler)
    }
}

struct Variant<'a> {
    sampler: &'a mut Sampler,
    index: usize,
}

impl EnumAccess<'static> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<T: DeserializeSeed<'static>>(self, seed: T) -> Result<(T::Value, Self), Error> {
        let variant = seed.deserialize(UsizeDeserializer::<Error>::new(self.index))?;
        Ok((variant, self))
    }
}

impl VariantAccess<'static> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'static>>(self, seed: T) -> Result<T::Value, Error> {
        self.sampler.group("", |sampler| seed.deserialize(sampler))
    }

    fn tuple_variant<V: Visitor<'static>>(self, count: usize, visitor: V) -> Result<V::Value, Error> {
        self.sampler.deserialize_tuple(count, visitor)
    }

    fn struct_variant<V: Visitor<'static>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.sampler.deserialize_struct("", fields, visitor)
    }
}
