/** How requests reach a cluster. This is no part of the API, and may change in any version. */
package tenure.internal;
