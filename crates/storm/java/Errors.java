package squall.storm;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.stream.Collectors;

/** Formats exceptions for a topology's status, which has room for one line. */
final class Errors {
    private static final int MAX_MESSAGE = 500;

    private Errors() {}

    /** Returns an exception and its causes, outermost first. */
    static List<Throwable> chain(Throwable error) {
        List<Throwable> chain = new ArrayList<>();
        for (Throwable cause = error; cause != null && !chain.contains(cause); cause = cause.getCause()) {
            chain.add(cause);
        }
        return chain;
    }

    /** Returns true if an exception or one of its causes has this type. */
    static boolean has(Throwable error, Class<? extends Throwable> type) {
        return chain(error).stream().anyMatch(type::isInstance);
    }

    /** Returns an exception, its root cause, and the place where that was thrown. */
    static String summary(Throwable error) {
        List<Throwable> chain = chain(error);
        Throwable root = chain.get(chain.size() - 1);

        String text = error.toString().contains(root.toString()) ? error.toString() : error + ", caused by " + root;
        return text.substring(0, Math.min(text.length(), MAX_MESSAGE)).replaceAll("\\s+", " ") + place(root.getStackTrace());
    }

    /** Returns the first frames that belong to neither the JDK nor this package. */
    static String place(StackTraceElement[] stack) {
        return Arrays.stream(stack)
                .filter(frame -> frame.getModuleName() == null && !frame.getClassName().startsWith("squall.storm."))
                .limit(3)
                // The frames of another thread name their class loader.
                .map(frame -> " at " + frame.toString().replaceFirst("^app//", ""))
                .collect(Collectors.joining());
    }
}
