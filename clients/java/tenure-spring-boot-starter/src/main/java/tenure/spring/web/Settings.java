package tenure.spring.web;

import jakarta.servlet.MultipartConfigElement;
import jakarta.servlet.http.HttpServletRequest;
import java.time.Duration;
import java.util.Set;
import java.util.function.BiConsumer;
import java.util.function.BiFunction;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import javax.sql.DataSource;
import tenure.Options;
import tenure.ReceiptOptions;

/**
 * What {@link IdempotencyFilter.Builder} has gathered. Only {@code disconnectTimeout}, {@code
 * fingerprint} and {@code transactionLimit} can be null.
 */
record Settings(
    String service,
    String header,
    Set<String> methods,
    boolean optional,
    boolean allowAnonymous,
    boolean anyHost,
    PathPatterns exclude,
    boolean strict,
    Options options,
    Duration retryAfter,
    Duration disconnectTimeout,
    int requestLimit,
    int responseLimit,
    int runningLimit,
    Set<String> unstoredHeaders,
    MultipartConfigElement multipart,
    Function<HttpServletRequest, ?> principal,
    Function<HttpServletRequest, ?> tenant,
    BiFunction<HttpServletRequest, byte[], String> fingerprint,
    Predicate<HandlerResponse> stores,
    Predicate<HandlerResponse> storesIf,
    UnaryOperator<HandlerResponse> strip,
    Function<Problem, Problem.Body> refusal,
    BiConsumer<String, String> listener,
    boolean receipt,
    PathPatterns receiptExclude,
    ReceiptOptions receiptOptions,
    boolean fallback,
    boolean rollbackOnError,
    boolean discardUnsavedChanges,
    Integer transactionLimit,
    Duration queueTimeout,
    Supplier<DataSource> database) {}
