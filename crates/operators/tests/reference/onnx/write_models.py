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
from sklearn.ensemble import GradientBoostingClassifier, RandomForestClassifier
from sklearn.linear_model import LinearRegression, LogisticRegression
from sklearn.neural_network import MLPClassifier
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler
from sklearn.tree import DecisionTreeClassifier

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
    root = [helper.make_node("Sqrt", ["X"], ["Y"])]
    lookup = [
        helper.make_node("Cast", ["X"], ["index"], to=TensorProto.INT64),
        helper.make_node("Gather", ["table", "index"], ["Y"]),
    ]
    others = {
        "zipmap_and_scaler": export(scaled, binary, None),
        "root_of_one_row": by_hand(1, root, []),
        "root_of_eight_rows": by_hand(8, root, []),
        "lookup": by_hand("N", lookup, [helper.make_tensor("table", TensorProto.FLOAT, [3], [10, 20, 30])]),
    }
    for name, model in (supported | others).items():
        (FOLDER / f"{name}.onnx").write_bytes(model.SerializeToString())

    results: dict[str, Any] = {"onnxruntime": onnxruntime.__version__, "rows": test.tolist()}
    for name, model in supported.items():
        session = onnxruntime.InferenceSession(model.SerializeToString())
        tensors = session.run(None, {"X": test.astype(np.float64 if name == "linear" else np.float32)})
        results[name] = {
            f"{output.name}[{index}]": column.tolist()
            for output, tensor in zip(session.get_outputs(), tensors, strict=True)
            for index, column in enumerate(tensor.reshape(len(test), -1).T)
        }
    lines = ",\n".join(f"{json.dumps(key)}: {json.dumps(value)}" for key, value in results.items())
    (FOLDER / "results.json").write_text(f"{{\n{lines}\n}}\n")


if __name__ == "__main__":
    main()
