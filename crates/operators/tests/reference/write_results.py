"""Prints river's results for the synthetic rows of `it/learning.rs`: `python write_results.py > river.json`."""

import json
import statistics

import river
from river import anomaly, linear_model, optim, preprocessing, stats, utils


def data(count):
    state = 1

    def draw():
        nonlocal state
        state = state * 48_271 % 2_147_483_647
        return state

    def value(is_outlier):
        return draw() % 1000 if is_outlier else 300 + draw() % 100 + draw() % 100

    for _ in range(count):
        label = draw() % 25 == 0
        yield label, {"n": value(label), "x": value(label) / 1000}


def zscore():
    mean, variance = utils.Rolling(stats.Mean, window_size=50), utils.Rolling(stats.Var, window_size=50)
    for index, (_, row) in enumerate(data(600)):
        yield abs(row["x"] - mean.get()) / variance.get() ** 0.5 if index >= 30 else None
        mean.update(row["x"])
        variance.update(row["x"])


def predict_then_train(model, predict, rows):
    for features, label in rows:
        yield predict(features)
        model.learn_one(features, label)


def half_space_trees_auc(seed):
    model, scores = anomaly.HalfSpaceTrees(seed=seed), {True: [], False: []}
    for index, (label, row) in enumerate(data(4000)):
        features = {"n": row["n"] / 1000, "x": row["x"]}
        if index >= 250:
            scores[label].append(model.score_one(features))
        model.learn_one(features)
    return statistics.fmean((a > b) + (a == b) / 2 for a in scores[True] for b in scores[False])


logistic = preprocessing.StandardScaler() | linear_model.LogisticRegression(l2=0.1)
linear = preprocessing.StandardScaler() | linear_model.LinearRegression()
unscaled = linear_model.LinearRegression(optimizer=optim.SGD(0.05), intercept_lr=0.05)
series = {
    "zscore": zscore(),
    "logistic": predict_then_train(
        logistic, lambda row: logistic.predict_proba_one(row)[True], ((row, label) for label, row in data(600))
    ),
    "linear": predict_then_train(
        linear, linear.predict_one, ((row, row["n"] * 0.5 - row["x"] * 100 + label) for label, row in data(600))
    ),
    "unscaled": predict_then_train(
        unscaled, unscaled.predict_one, (({"x": row["x"]}, row["n"]) for _, row in data(600))
    ),
}
results = {name: list(values)[::10] for name, values in series.items()}
results["half_space_trees_auc"] = statistics.fmean(half_space_trees_auc(seed) for seed in range(5))
print(json.dumps({"river": river.__version__, **results}))
