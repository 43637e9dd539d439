//! The compiled form of an expression.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use sqlparser::tokenizer::Span;
use squall_types::Value;
use squall_types::vector::{Block, Vector};

use super::types::Type;
use crate::{EvalError, SqlError};

pub(crate) type Eval<T> = Result<T, EvalError>;
pub(super) type Bound = Result<Operand, SqlError>;
type Closure<T> = Arc<dyn Fn(&[Value]) -> Eval<T> + Send + Sync>;
/// The column form of a node. It returns `None` if a row fails, or if it has no loop for the form of an input.
type Kernel = Arc<dyn Fn(&Block) -> Option<Vector> + Send + Sync>;

type Convert = dyn Fn(&Value) -> Eval<Value> + Send + Sync;
type Compute = dyn Fn(&[Arc<Vector>]) -> Option<Vector> + Send + Sync;

/// Larger constants are computed for each row, so that a short query cannot hold a lot of memory.
const MAX_FOLDED_BYTES: usize = 64 << 10;

/// Columns and constants are not closures, so that callers can borrow their values.
#[derive(Clone)]
pub(crate) enum Node {
    Column(usize),
    Constant(Value),
    Call(Closure<Value>, Option<Kernel>),
    /// A condition. `None` is NULL.
    Test(Closure<Option<bool>>, Option<Kernel>),
    /// A parameter of a query that is only described. It is NULL, and records the type to which it is first converted.
    Unbound(Arc<OnceLock<Type>>),
}

impl Node {
    pub fn call(closure: impl Fn(&[Value]) -> Eval<Value> + Send + Sync + 'static) -> Self {
        Self::Call(Arc::new(closure), None)
    }

    pub fn test(closure: impl Fn(&[Value]) -> Eval<Option<bool>> + Send + Sync + 'static) -> Self {
        Self::Test(Arc::new(closure), None)
    }

    /// Gives a call or a test a column form, which `compute` derives from the values of its `inputs`. It gets none unless
    /// all of them have one.
    pub fn with_kernel(
        self,
        inputs: &[Self],
        compute: impl Fn(&[Arc<Vector>]) -> Option<Vector> + Send + Sync + 'static,
    ) -> Self {
        self.with_boxed_kernel(inputs.to_vec(), Box::new(compute))
    }

    fn with_boxed_kernel(mut self, inputs: Vec<Self>, compute: Box<Compute>) -> Self {
        if let Self::Call(_, kernel) | Self::Test(_, kernel) = &mut self
            && inputs.iter().all(Self::is_vectorized)
        {
            *kernel = Some(Arc::new(move |block| {
                let vectors: Option<Vec<_>> = inputs.iter().map(|input| input.vector(block)).collect();
                compute(&vectors?)
            }));
        }
        self
    }

    pub fn is_vectorized(&self) -> bool {
        !matches!(self, Self::Call(_, None) | Self::Test(_, None))
    }

    /// Computes the value of each row in the column form. Returns `None` if the node lacks that form, or if it fails.
    pub fn vector(&self, block: &Block) -> Option<Arc<Vector>> {
        match self {
            Self::Column(index) => block.columns().get(*index).cloned(),
            Self::Constant(_) | Self::Unbound(_) => {
                Some(Arc::new(Vector::constant(self.as_constant()?.clone(), block.rows())))
            }
            Self::Call(_, kernel) | Self::Test(_, kernel) => kernel.as_ref()?(block).map(Arc::new),
        }
    }

    pub fn as_constant(&self) -> Option<&Value> {
        match self {
            Self::Constant(value) => Some(value),
            Self::Unbound(_) => Some(&Value::Null),
            _ => None,
        }
    }

    #[inline]
    pub fn get<'a>(&'a self, row: &'a [Value]) -> Eval<Cow<'a, Value>> {
        match self {
            Self::Column(index) => column(row, *index).map(Cow::Borrowed),
            Self::Constant(value) => Ok(Cow::Borrowed(value)),
            Self::Call(call, _) => call(row).map(Cow::Owned),
            Self::Test(test, _) => Ok(Cow::Owned(test(row)?.map_or(Value::Null, Value::Bool))),
            Self::Unbound(_) => Ok(Cow::Owned(Value::Null)),
        }
    }

    #[inline]
    pub fn eval(&self, row: &[Value]) -> Eval<Value> {
        match self {
            Self::Call(call, _) => call(row),
            _ => self.get(row).map(Cow::into_owned),
        }
    }

    #[inline]
    pub fn truth(&self, row: &[Value]) -> Eval<Option<bool>> {
        if let Self::Test(test, _) = self {
            return test(row);
        }
        match &*self.get(row)? {
            Value::Null => Ok(None),
            Value::Bool(truth) => Ok(Some(*truth)),
            other => Err(mismatch(Type::Bool, other)),
        }
    }

    /// Replaces a node whose inputs are all constants with its value. A node that fails is kept, so that the error
    /// rejects only the rows that reach it.
    pub fn fold(self, inputs_are_constant: bool) -> Self {
        match inputs_are_constant.then(|| self.eval(&[])) {
            Some(Ok(value)) if value.heap_bytes() <= MAX_FOLDED_BYTES => Self::Constant(value),
            _ => self,
        }
    }
}

#[inline]
pub(crate) fn column(row: &[Value], index: usize) -> Eval<&Value> {
    row.get(index).ok_or_else(|| EvalError::new(format!("the row has only {} columns", row.len())))
}

/// Reports a value that does not have its declared type. It comes from a JSON cast or a Rust component.
#[cold]
pub(crate) fn mismatch(expected: Type, found: &Value) -> EvalError {
    EvalError::new(format!("expected a value of type {expected}, found {}", found.type_name()))
}

/// A compiled subexpression with its type and its place in the query.
#[derive(Clone)]
pub(crate) struct Operand {
    pub node: Node,
    pub ty: Type,
    pub span: Span,
}

impl Operand {
    pub fn constant(value: impl Into<Value>, ty: Type, span: Span) -> Self {
        Self { node: Node::Constant(value.into()), ty, span }
    }

    pub fn is_constant(&self) -> bool {
        self.node.as_constant().is_some()
    }

    /// Applies `convert` to the operand's value. NULL stays NULL.
    pub fn map(self, ty: Type, convert: impl Fn(&Value) -> Eval<Value> + Send + Sync + 'static) -> Self {
        self.map_shared(ty, Arc::new(convert))
    }

    fn map_shared(self, ty: Type, convert: Arc<Convert>) -> Self {
        let for_row = Arc::clone(&convert);
        let input = self.node.clone();
        let node = Node::call(move |row| match &*input.get(row)? {
            Value::Null => Ok(Value::Null),
            value => for_row(value),
        });

        let node = node.with_kernel(std::slice::from_ref(&self.node), move |vectors| {
            vectors[0].map(&mut |value| if value.is_null() { Some(Value::Null) } else { convert(value).ok() })
        });
        Self { node: node.fold(self.is_constant()), ty, span: self.span }
    }
}

pub(super) fn unsupported(feature: &str, span: Span) -> SqlError {
    SqlError::new(format!("{feature} is not supported"), span).with_kind(crate::SqlErrorKind::Unsupported)
}

/// Builds a node from the operands' nodes, and folds it if they are all constants.
pub(crate) fn combine(operands: Vec<Operand>, ty: Type, span: Span, build: impl FnOnce(Vec<Node>) -> Node) -> Operand {
    let constant = operands.iter().all(Operand::is_constant);
    Operand { node: build(operands.into_iter().map(|operand| operand.node).collect()).fold(constant), ty, span }
}

/// Returns the nodes of some operands.
pub(crate) fn nodes_of(operands: &[Operand]) -> Vec<Node> {
    operands.iter().map(|operand| operand.node.clone()).collect()
}
