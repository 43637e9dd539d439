"""Writes the models in this folder, and onnxruntime's results for synthetic rows: `python write_models.py`.

Needs scikit-learn, skl2onnx and onnxruntime.
"""

import json
from pathlib import Path
from typing import Any

import numpy as np
import onnx
import onnxruntime
from numpy.typing import NDArray
from onnx import TensorProto, helper
from skl2onnx import to_onnx
from sklearn.compose import make_column_transformer
from sklearn.ensemble import (
    GradientBoostingClassifier,
    GradientBoostingRegressor,
    HistGradientBoostingRegressor,
    RandomForestClassifier,
    RandomForestRegressor,
)
from sklearn.impute import SimpleImputer
from sklearn.linear_model import LinearRegression, LogisticRegression
from sklearn.neural_network import MLPClassifier
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import RobustScaler, StandardScaler
from sklearn.svm import SVR
from sklearn.tree import DecisionTreeClassifier, DecisionTreeRegressor

FOLDER = Path(__file__).parent
RANDOM = np.random.default_rng(1)


def draw(count: int) -> NDArray[np.float64]:
    """Returns rows of the columns `n`, an integer, and `x`."""
    return np.column_stack([RANDOM.integers(-5, 6, count), RANDOM.normal(size=count).round(3)])


def by_hand(rows: int | str, nodes: list[onnx.NodeProto], constants: list[TensorProto]) -> onnx.ModelProto:
    """Returns a model from `X` to `Y`."""
    inputs = [helper.make_tensor_value_info("X", TensorProto.FLOAT, [rows, 2])]
    outputs = [helper.make_tensor_value_info("Y", TensorProto.FLOAT, [rows, 2])]
    graph = helper.make_graph(nodes, "test", inputs, outputs, constants)
    return helper.make_model(graph, opset_imports=[helper.make_opsetid("", 17)])


def with_attribute(model: onnx.ModelProto, operator: str, name: str, value: float | str) -> onnx.ModelProto:
    """Sets an attribute to a value that skl2onnx never writes."""
    node = next(node for node in model.graph.node if node.op_type == operator)
    kept = [attribute for attribute in node.attribute if attribute.name != name]
    del node.attribute[:]
    node.attribute.extend([*kept, helper.make_attribute(name, value)])
    return model


def predict(model: onnx.ModelProto, rows: NDArray[Any]) -> dict[str, list[Any]]:
    """Returns onnxruntime's results, by the name under which the bolt selects them."""
    session = onnxruntime.InferenceSession(model.SerializeToString())
    columns = {}
    for output, result in zip(session.get_outputs(), session.run(None, {"X": rows}), strict=True):
        if isinstance(result, list):
            columns |= {f"{output.name}[{label}]": [row[label] for row in result] for label in result[0]}
        else:
            matrix = result.reshape(len(rows), -1)
            columns |= {f"{output.name}[{index}]": column.tolist() for index, column in enumerate(matrix.T)}
    return columns


def main() -> None:
    train, test = draw(300), draw(20)
    score = train[:, 0] / 3 + train[:, 1] + RANDOM.normal(scale=0.5, size=len(train))
    binary = (score > 0).astype(np.int64)
    named = np.array(["low", "middle", "high"])[np.digitize(score, [-0.7, 0.7])]
    plain = {"zipmap": False}

    def export(model: Any, labels: NDArray[Any], options: Any, dtype: type = np.float32) -> onnx.ModelProto:
        return to_onnx(model.fit(train, labels), train[:1].astype(dtype), options=options, target_opset=17)

    scaled = make_pipeline(StandardScaler(), LogisticRegression())
    supported = {
        "logistic": export(LogisticRegression(), binary, plain),
        "scaled": export(scaled, binary, {StandardScaler: {"div": "div"}, LogisticRegression: plain}),
        "tree": export(DecisionTreeClassifier(max_depth=3, random_state=1), binary, plain),
        "forest": export(RandomForestClassifier(3, max_depth=2, random_state=1), named, plain),
        "boosted": export(GradientBoostingClassifier(n_estimators=4, max_depth=2, random_state=1), binary, plain),
        "mlp": export(MLPClassifier([4], solver="lbfgs", max_iter=2000, random_state=1), binary, plain),
        "named_logistic": export(LogisticRegression(), named, plain),
        "named_mlp": export(MLPClassifier([4], solver="lbfgs", max_iter=2000, random_state=1), named, plain),
        "linear": export(LinearRegression(), score, None, np.float64),
    }

    # These have skl2onnx's default options. The classes 1, 2 and 3 differ from their positions.
    numbered = np.digitize(score, [-0.7, 0.7]) + 1
    small: dict[str, Any] = {"max_depth": 2, "random_state": 1}

    def default(labels: NDArray[Any], *steps: Any, rows: NDArray[np.float64] = train) -> onnx.ModelProto:
        return to_onnx(make_pipeline(*steps).fit(rows, labels), rows[:1].astype(np.float32))

    # With only even values of `n` in training, each odd one is scaled to a threshold, or to a float next to it.
    even = train * [2, 0]
    only_x = make_column_transformer((StandardScaler(), [0]), (SimpleImputer(), [1]))
    imputing = {
        "imputed": default(named, SimpleImputer(), StandardScaler(), RandomForestClassifier(3, **small)),
        "imputed_x": default(score, only_x, LinearRegression()),
    }
    supported |= imputing | {
        "zipmap_and_scaler": default(binary, StandardScaler(), LogisticRegression()),
        "zipmap_numbered": default(numbered, RobustScaler(), GradientBoostingClassifier(n_estimators=2, **small)),
        "zipmap_named": default(
            named, StandardScaler(), MLPClassifier([4], solver="lbfgs", max_iter=2000, random_state=1)
        ),
        "tree_regressor": default(score, StandardScaler(), DecisionTreeRegressor(random_state=1), rows=even),
        "forest_regressor": default(np.column_stack([score, -train[:, 1]]), RandomForestRegressor(3, **small)),
        "boosted_regressor": default(score, GradientBoostingRegressor(n_estimators=4, **small)),
        "histogram_regressor": default(score, HistGradientBoostingRegressor(max_iter=4, **small)),
        "imputed_ones": with_attribute(
            default(score, SimpleImputer(), LinearRegression()), "Imputer", "replaced_value_float", 1.0
        ),
    }

    root = [helper.make_node("Sqrt", ["X"], ["Y"])]
    lookup = [
        helper.make_node("Cast", ["X"], ["index"], to=TensorProto.INT64),
        helper.make_node("Gather", ["table", "index"], ["Y"]),
    ]
    others = {
        "imputed_x_tree": default(score, only_x, DecisionTreeRegressor(**small)),
        "svm": default(score[:5], SVR(), rows=train[:5]),
        "maximum_of_trees": with_attribute(
            default(score, RandomForestRegressor(2, **small)), "TreeEnsembleRegressor", "aggregate_function", "MAX"
        ),
        "root_of_one_row": by_hand(1, root, []),
        "root_of_eight_rows": by_hand(8, root, []),
        "lookup": by_hand("N", lookup, [helper.make_tensor("table", TensorProto.FLOAT, [3], [10, 20, 30])]),
    }
    for name, model in (supported | others).items():
        (FOLDER / f"{name}.onnx").write_bytes(model.SerializeToString())

    results: dict[str, Any] = {"onnxruntime": onnxruntime.__version__, "rows": test.tolist()}
    for name, model in supported.items():
        results[name] = predict(model, test.astype(np.float64 if name == "linear" else np.float32))

    gaps = [[2, None], [None, 0.5], [None, None], [-3, -1.0]]
    results["gaps"] = {"rows": gaps}
    for name, model in imputing.items():
        # JSON has no NaN, which a model returns if it does not impute a missing feature.
        columns = predict(model, np.array(gaps, dtype=np.float32))
        results["gaps"][name] = json.loads(json.dumps(columns), parse_constant=lambda _: None)

    lines = ",\n".join(f"{json.dumps(key)}: {json.dumps(value)}" for key, value in results.items())
    (FOLDER / "results.json").write_text(f"{{\n{lines}\n}}\n")


if __name__ == "__main__":
    main()
