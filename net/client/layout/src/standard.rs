//! The layouts of the standard library's types, as rkyv archives them.

use std::{
    marker::PhantomData,
    num::{NonZeroI8, NonZeroU8},
};

use rkyv::{
    boxed::ArchivedBox,
    collections::{
        btree_map::ArchivedBTreeMap,
        btree_set::ArchivedBTreeSet,
        swiss_table::{ArchivedHashMap, ArchivedHashSet},
    },
    net::{ArchivedIpAddr, ArchivedIpv4Addr, ArchivedIpv6Addr, ArchivedSocketAddr},
    option::ArchivedOption,
    primitive::*,
    rc::ArchivedRc,
    result::ArchivedResult,
    string::ArchivedString,
    time::ArchivedDuration,
    tuple::*,
    vec::ArchivedVec,
};

use crate::{
    describe::{Layout, Types},
    shape::{Shape, ShapeKind},
};

/// Implements [`Layout`] for each line: `[generics] types => shape;`.
macro_rules! layouts {
    ($types:ident; $($generics:tt $($archived:ty),+ => $shape:expr;)*) => {
        $($(layouts!(@one $types $generics $archived => $shape);)+)*
    };
    (@one $types:ident [$($generics:tt)*] $archived:ty => $shape:expr) => {
        impl<$($generics)*> Layout for $archived {
            fn shape(#[allow(unused_variables, reason = "most types contain no others")] $types: &mut Types) -> Shape {
                $shape
            }
        }
    };
}

layouts! { types;
    [] () => Shape(ShapeKind::Unit);
    [T: ?Sized + 'static] PhantomData<T> => Shape(ShapeKind::Unit);
    [] bool => Shape(ShapeKind::Bool);
    [] ArchivedChar => Shape(ShapeKind::Char);
    [] u8, ArchivedU16, ArchivedU32, ArchivedU64, ArchivedU128, NonZeroU8, ArchivedNonZeroU16, ArchivedNonZeroU32,
        ArchivedNonZeroU64, ArchivedNonZeroU128 => Shape(ShapeKind::Unsigned);
    [] i8, ArchivedI16, ArchivedI32, ArchivedI64, ArchivedI128, NonZeroI8, ArchivedNonZeroI16, ArchivedNonZeroI32,
        ArchivedNonZeroI64, ArchivedNonZeroI128 => Shape(ShapeKind::Signed);
    [] ArchivedF32, ArchivedF64 => Shape(ShapeKind::Float);
    [] uuid::Uuid => Shape(ShapeKind::Uuid);
    [] ArchivedString => Shape(ShapeKind::String);
    [] ArchivedBox<str> => Shape(ShapeKind::BoxedStr);
    [F: 'static] ArchivedRc<str, F> => Shape(ShapeKind::BoxedStr);
    [T: Layout] ArchivedBox<T> => Shape(ShapeKind::Pointer(types.add::<T>()));
    [T: Layout, F: 'static] ArchivedRc<T, F> => Shape(ShapeKind::Pointer(types.add::<T>()));
    [T: Layout] ArchivedVec<T>, ArchivedBox<[T]> => Shape(ShapeKind::List(types.add::<T>()));
    [T: Layout, F: 'static] ArchivedRc<[T], F> => Shape(ShapeKind::List(types.add::<T>()));
    [T: Layout, const N: usize] [T; N] => Shape(ShapeKind::Array { item: types.add::<T>(), len: N });
    [T: Layout] ArchivedOption<T> => Shape::option(types.part::<T>("0"));
    [T: Layout, E: Layout] ArchivedResult<T, E> =>
        Shape::of_enum([("Ok", 0, vec![types.part::<T>("0")]), ("Err", 1, vec![types.part::<E>("0")])]);
    [] ArchivedDuration => Shape::of_struct([types.part::<ArchivedU64>("secs"), types.part::<ArchivedU32>("nanos")]);
    [K: Layout, V: Layout] ArchivedHashMap<K, V> => Shape::opaque("HashMap", [types.add::<K>(), types.add::<V>()]);
    [K: Layout] ArchivedHashSet<K> => Shape::opaque("HashSet", [types.add::<K>()]);
    [K: Layout, V: Layout] ArchivedBTreeMap<K, V> => Shape::opaque("BTreeMap", [types.add::<K>(), types.add::<V>()]);
    [K: Layout] ArchivedBTreeSet<K> => Shape::opaque("BTreeSet", [types.add::<K>()]);
    [] ArchivedIpv4Addr => Shape::opaque("Ipv4Addr", []);
    [] ArchivedIpv6Addr => Shape::opaque("Ipv6Addr", []);
    [] ArchivedIpAddr => Shape::opaque("IpAddr", []);
    [] ArchivedSocketAddr => Shape::opaque("SocketAddr", []);
}

macro_rules! tuples {
    ($($tuple:ident($($number:tt $item:ident),+);)*) => {$(
        impl<$($item: Layout),+> Layout for $tuple<$($item),+> {
            fn shape(types: &mut Types) -> Shape {
                Shape::of_struct([$(types.part::<$item>(stringify!($number))),+])
            }
        }
    )*};
}

tuples! {
    ArchivedTuple1(0 A);
    ArchivedTuple2(0 A, 1 B);
    ArchivedTuple3(0 A, 1 B, 2 C);
    ArchivedTuple4(0 A, 1 B, 2 C, 3 D);
    ArchivedTuple5(0 A, 1 B, 2 C, 3 D, 4 E);
    ArchivedTuple6(0 A, 1 B, 2 C, 3 D, 4 E, 5 F);
}
