"""The customers and their imports in the admin, next to tenantfair's own pages."""

from django.contrib import admin
from django.db.models import QuerySet
from django.http import HttpRequest

from example_project.statements.models import Customer, Import
from example_project.statements.uploads import book


@admin.register(Customer)
class CustomerAdmin(admin.ModelAdmin):
    list_display = ["name", "slug", "email"]
    search_fields = ["name", "slug"]


@admin.register(Import)
class ImportAdmin(admin.ModelAdmin):
    list_display = ["file_name", "customer", "uploaded_at", "booked_at", "transaction_count", "problem"]
    list_filter = ["customer"]
    list_select_related = ["customer"]
    readonly_fields = ["work_id", "booked_at", "transaction_count", "problem"]
    actions = ["book_imports"]

    @admin.action(description="Book the chosen imports that are not booked yet", permissions=["change"])
    def book_imports(self, request: HttpRequest, queryset: QuerySet[Import]) -> None:
        unbooked = [each for each in queryset.defer("content").order_by("pk") if not each.is_booked]
        for statement in unbooked:
            book(statement)
        self.message_user(request, f"Imports being booked: {len(unbooked)}.")
