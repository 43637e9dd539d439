# /// script
# requires-python = ">=3.10"
# dependencies = ["scikit-learn==1.7.2"]
# ///
"""Scores card payments with a scikit-learn model. Run this file to train the model on synthetic payments."""

import pickle
import random
from pathlib import Path
from typing import Any

from sklearn.ensemble import RandomForestClassifier

MODEL = Path(__file__).with_name("card_fraud.model")


def compare(row: dict[str, Any], state: dict[str, Any]) -> dict[str, Any]:
    """Add two features: the amount against the card's average, and whether the country has changed."""
    average = state.get("average", row["amount"])
    features = {"ratio": row["amount"] / average, "moved": state.get("country", row["country"]) != row["country"]}
    state.update(average=0.9 * average + 0.1 * row["amount"], country=row["country"])
    return row | features


class Score:
    """Loads the model once, and scores whole batches."""

    def __init__(self) -> None:
        self.model = pickle.loads(MODEL.read_bytes())

    def process(self, columns: dict[str, list[Any]]) -> dict[str, Any]:
        """Return the probability of fraud for each payment."""
        return {"risk": self.model.predict_proba(list(zip(columns["ratio"], columns["moved"])))[:, 1]}


def train() -> None:
    """Fit the model to synthetic payments, in which a large payment after a move is fraud."""
    rng = random.Random(1)
    features = [(rng.lognormvariate(0, 1.5), rng.random() < 0.3) for _ in range(5000)]
    labels = [ratio > 5 and moved for ratio, moved in features]
    MODEL.write_bytes(pickle.dumps(RandomForestClassifier(20, random_state=1).fit(features, labels)))


if __name__ == "__main__":
    train()
