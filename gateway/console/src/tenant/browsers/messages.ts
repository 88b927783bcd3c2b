// The worker defines the live view's messages, and the placeholder in its warnings.

export * from '../../../../clients/js/src/worker/placeholder';
export * from '../../../../clients/js/src/worker/view/messages';
