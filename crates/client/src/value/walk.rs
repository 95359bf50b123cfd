//! A serializer that writes nothing. It refuses values that JSON would turn into other values.

use serde::Serialize;
use serde::ser::{self, Error as _};
use serde_json::Error;

/// What a value is, as far as the value around it cares.
#[derive(PartialEq)]
pub(crate) enum Shape {
    Null,
    Text,
    Other,
}

/// Checks a value and all its parts.
#[derive(Clone, Copy)]
pub(crate) struct Walk {
    /// Whether the keys of maps must be text. JSON writes numbers and booleans as text, too.
    pub(crate) text_keys: bool,
}

macro_rules! scalars {
    ($shape:ident: $($method:ident($($argument:ty),*)),*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<Shape, Error> {
            Ok(Shape::$shape)
        }
    )*};
}

macro_rules! compounds {
    ($($method:ident($($argument:ty),*)),*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<Self, Error> {
            Ok(self)
        }
    )*};
}

impl ser::Serializer for Walk {
    type Ok = Shape;
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    scalars!(Null: serialize_none(), serialize_unit(), serialize_unit_struct(&'static str));
    scalars!(Text: serialize_char(char), serialize_str(&str),
        serialize_unit_variant(&'static str, u32, &'static str));
    scalars!(Other: serialize_bool(bool), serialize_bytes(&[u8]),
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64),
        serialize_i128(i128), serialize_u128(u128));
    compounds!(
        serialize_seq(Option<usize>),
        serialize_map(Option<usize>),
        serialize_tuple(usize),
        serialize_tuple_struct(&'static str, usize),
        serialize_struct(&'static str, usize),
        serialize_tuple_variant(&'static str, u32, &'static str, usize),
        serialize_struct_variant(&'static str, u32, &'static str, usize)
    );

    fn serialize_f32(self, float: f32) -> Result<Shape, Error> {
        self.serialize_f64(float.into())
    }

    fn serialize_f64(self, float: f64) -> Result<Shape, Error> {
        if float.is_finite() {
            return Ok(Shape::Other);
        }
        Err(Error::custom("JSON has no NaN and no infinity"))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Shape, Error> {
        match value.serialize(self)? {
            Shape::Null => Err(Error::custom("JSON cannot tell `Some` of a null from `None`")),
            shape @ (Shape::Text | Shape::Other) => Ok(shape),
        }
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<Shape, Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        value: &T,
    ) -> Result<Shape, Error> {
        value.serialize(self).map(|_| Shape::Other)
    }
}

macro_rules! parts {
    ($($compound:ident::$method:ident($($name:ty)?)),*) => {$(
        impl ser::$compound for Walk {
            type Ok = Shape;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? part: &T) -> Result<(), Error> {
                part.serialize(*self).map(drop)
            }

            fn end(self) -> Result<Shape, Error> {
                Ok(Shape::Other)
            }
        }
    )*};
}

parts!(
    SerializeSeq::serialize_element(),
    SerializeTuple::serialize_element(),
    SerializeTupleStruct::serialize_field(),
    SerializeTupleVariant::serialize_field(),
    SerializeStruct::serialize_field(&'static str),
    SerializeStructVariant::serialize_field(&'static str)
);

impl ser::SerializeMap for Walk {
    type Ok = Shape;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        if key.serialize(*self)? != Shape::Text && self.text_keys {
            return Err(Error::custom("map keys must be strings"));
        }
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        value.serialize(*self).map(drop)
    }

    fn end(self) -> Result<Shape, Error> {
        Ok(Shape::Other)
    }
}
